// Package recovery uses a base backup away from the cluster that it came from. It creates a new cluster
// from one, for pghad init --from-backup, and opens copies of the data for reading, for pghad open.
package recovery

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/host"
)

const (
	hbaKey        = "postgres.hba"
	parametersKey = "postgres.parameters"
	superuserKey  = "postgres.superuser"
	archiveKey    = "postgres.archive.command"
)

// Loss is something of the old cluster that the new one lacks. The JSON format is stable.
type Loss struct {
	Setting string `json:"setting"`
	Reason  string `json:"reason"`
}

// backedUp is the configuration in a copy of the data.
type backedUp struct {
	config.Saved
	losses []Loss
}

// readBackedUp returns the restorable settings in a data directory. The directory is not trusted to
// contain only those.
func readBackedUp(dir string) backedUp {
	found, err := readSaved(dir)
	if err != nil { // The data must be recoverable without the file.
		found = derive(dir, err)
	}
	found.Settings = slices.DeleteFunc(found.Settings, func(s config.SavedSetting) bool {
		if s.Restorable() {
			return false
		}
		// Every node from pghad init has these, and gets new ones.
		if !slices.Contains([]string{"ssl", "ssl_cert_file", "ssl_key_file"}, s.Entry) {
			found.Omitted = append(found.Omitted, s.Name())
		}
		return true
	})
	return found
}

var errNotSaved = errors.New("the backup is from an earlier release or a server without pghad, so it has no " + config.SavedFile)

func readSaved(dir string) (found backedUp, _ error) {
	text, errSaved := host.ReadIfExists(filepath.Join(dir, config.SavedFile))
	// The file remains, and becomes outdated, after pghad leave.
	managed, errManaged := host.Exists(filepath.Join(dir, conf.ManagedFile))
	if err := errors.Join(errSaved, errManaged); err != nil {
		return found, err
	}
	if text == "" || !managed {
		return found, errNotSaved
	}
	if err := json.Unmarshal([]byte(text), &found.Saved); err != nil {
		return backedUp{}, fmt.Errorf("invalid %s: %w", config.SavedFile, err)
	}
	return found, nil
}

// derive returns the settings that PostgreSQL's own files reveal. The cause is the error of readSaved.
func derive(dir string, cause error) (found backedUp) {
	found.lose("mode, failover, timing, slots and pghad's other settings",
		cause.Error()+"; these settings have their defaults, and the parameters and access rules are in the nodes' files instead of the cluster-wide configuration")
	inputs, err := conf.ReadInputs(dir)
	if err != nil { // A rule that is missing could have rejected clients that a later rule admits.
		inputs.HBA = nil
		found.lose(hbaKey, "could not read the backup's files: "+err.Error())
	}
	add := func(s config.Setting) {
		if s.Entry != "" || s.Value != "" || len(s.List) > 0 {
			found.Settings = append(found.Settings, config.SavedSetting{Setting: s})
		}
	}
	for _, name := range slices.Sorted(maps.Keys(inputs.Parameters)) {
		add(config.Setting{Key: parametersKey, Entry: name, Value: inputs.Parameters[name]})
	}
	add(config.Setting{Key: hbaKey, List: inputs.HBA})
	add(config.Setting{Key: "postgres.ident", List: inputs.Ident})
	add(config.Setting{Key: superuserKey, Value: inputs.Superuser})
	add(config.Setting{Key: "postgres.replication.user", Value: inputs.ReplicationUser})
	return found
}

func (b *backedUp) lose(setting, reason string) { b.losses = append(b.losses, Loss{setting, reason}) }

// value returns the value of a key, or "".
func (b *backedUp) value(key string) string {
	for _, s := range b.Settings {
		if s.Key == key {
			return s.Value
		}
	}
	return ""
}

// parameters returns PostgreSQL's parameters.
func (b *backedUp) parameters() map[string]string {
	parameters := map[string]string{}
	for _, s := range b.Settings {
		if s.Key == parametersKey {
			parameters[s.Entry] = s.Value
		}
	}
	return parameters
}

// plan is the configuration of a new cluster.
type plan struct {
	file   []config.Setting // for the nodes' files
	record *config.Record
	losses []Loss
}

// planWith combines the backup's settings with the operator's, which take precedence.
func (b *backedUp) planWith(given []config.Setting) (p plan, err error) {
	p.losses = slices.Clone(b.losses)
	// Without this, the nodes would get the rules of an empty cluster, which admit the whole network.
	p.file = []config.Setting{{Key: hbaKey}}
	if b.Locale != "" {
		p.file = append(p.file, config.Setting{Key: "initdb.locale", Value: b.Locale})
	}
	var clusterWide []config.Setting
	for _, s := range b.Settings {
		if s.In(given) {
			if !slices.ContainsFunc(given, s.Equal) {
				p.losses = append(p.losses, Loss{s.Name(), "replaced by your value"})
			}
			continue
		}
		if s.ClusterWide {
			clusterWide = append(clusterWide, s.Setting)
		}
		if !s.ClusterWide || neededAtStart(s.Key) {
			p.file = config.Override(p.file, []config.Setting{s.Setting})
		}
	}
	p.file = config.Override(p.file, given)
	for _, name := range b.Omitted {
		if !(config.Setting{Key: name}).In(given) {
			p.losses = append(p.losses, Loss{name, "a backup never supplies commands, or settings for the old hosts and store"})
		}
	}
	p.record, err = config.ParseRecord(config.SavedFile, []byte(config.AddSettings("", clusterWide)))
	return p, err
}

// neededAtStart reports whether an agent needs a cluster-wide key before the cluster, and with it the
// record, exists. Such a key is written to the nodes' files too.
func neededAtStart(key string) bool {
	needsRestart := slices.ContainsFunc(config.Keys(), func(k config.Key) bool { return k.Name == key && !k.Live })
	return needsRestart || key == "postgres.protect_commits" // A new node does not start without the module.
}

// resized returns the parameters that followed the size of the old host, and now have other values.
func (b *backedUp) resized(cfg *config.Config) (losses []Loss) {
	for _, name := range slices.Sorted(maps.Keys(b.Defaults)) {
		isSet := slices.ContainsFunc(slices.Collect(maps.Keys(cfg.Postgres.Parameters)), func(p string) bool { return strings.EqualFold(p, name) })
		if now := cfg.Postgres.Defaults[name]; !isSet && now != b.Defaults[name] {
			losses = append(losses, Loss{"postgres.defaults." + name, "follows the size of each host, and was " + b.Defaults[name]})
		}
	}
	return losses
}
