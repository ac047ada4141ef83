package config

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
)

// replayParameters differ on purpose on delayed replicas and those for long queries. They have no effect
// on a primary, so a failover changes nothing.
var replayParameters = []string{"recovery_min_apply_delay", "max_standby_streaming_delay", "max_standby_archive_delay"}

// Digests returns a short hash of each setting that should be equal on all nodes. Settings that
// have their default value are omitted. The node's own directories are ignored in the values.
//
// Commands can contain secrets, so the hashes are too short to confirm a guessed value.
func (c *Config) Digests() map[string]string {
	defaults := &loader{keys: Keys(), config: &Config{}}
	defaults.defaults()
	c = c.clone()
	c.Postgres.Parameters = maps.Clone(c.Postgres.Parameters)
	maps.DeleteFunc(c.Postgres.Parameters, func(name, _ string) bool { return slices.Contains(replayParameters, strings.ToLower(name)) })
	// Such nodes trust a further CA for servers, because one of them has kept its own certificate.
	if ca := c.Postgres.Parameters["ssl_ca_file"]; ca != "" && ca == c.API.TLS.CAFile && ca != c.Postgres.Replication.SSLRootCert {
		c.Postgres.Parameters = mergeFold(c.Postgres.Parameters, map[string]string{"ssl_cert_file": "", "ssl_key_file": ""})
	}
	digests := map[string]string{}
	for _, key := range defaults.keys {
		value := reflect.ValueOf(key.field(c)).Elem().Interface()
		text := fmt.Sprint(value)
		if !key.Cluster && key.scope != compared {
			continue
		}
		if text == fmt.Sprint(reflect.ValueOf(key.field(defaults.config)).Elem().Interface()) {
			continue
		}
		fileStem := strings.TrimSuffix(c.file, filepath.Ext(c.file))
		for _, dir := range []string{c.Postgres.DataDir, fileStem, filepath.Dir(c.DCS.TLS.CertFile)} {
			if len(dir) > 1 {
				text = withoutPath(text, dir)
			}
		}
		sum := sha256.Sum256([]byte(c.Cluster + "\x00" + key.Name + "\x00" + text))
		digests[key.Name] = hex.EncodeToString(sum[:2])
	}
	return digests
}

// withoutPath removes a path from text, except where it is only a part of a longer path. Otherwise
// the directory /srv/a would change the command /srv/archive on one node but not on the others.
func withoutPath(text, path string) string {
	longer := regexp.MustCompile(`(/[[:alnum:]]+)?` + regexp.QuoteMeta(strings.ToValidUTF8(path, "?")) + `[[:alnum:]]*`)
	return longer.ReplaceAllStringFunc(text, func(match string) string {
		if match == path {
			return ""
		}
		return match
	})
}
