package config

import (
	"maps"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/redact"
)

// publicKeys lists the keys whose text is a name, an address or a path. Of any other text, the output
// has only what package redact keeps, so a new key is redacted until it is listed here.
var publicKeys = strings.Fields(`
namespace cluster node zone witness.dir existing.patroni
initdb.locale initdb.encoding initdb.arguments initdb.database initdb.owner backup.target backup.value backup.timeline
dcs.kubeconfig dcs.bucket dcs.table dcs.region dcs.chroot dcs.username dcs.tls.server_name dcs.embedded.members dcs.embedded.listen
postgres.extra_socket_dirs postgres.listen postgres.connect_address postgres.os_user postgres.superuser postgres.database
postgres.replication.user postgres.replication.sslrootcert postgres.replication.sslcert postgres.replication.sslkey
postgres.ident postgres.log postgres.monitor_user postgres.slots guard.program guard.watchdog
api.listen api.advertise api.allow api.allow_changes api.username tags.replicatefrom tags.free
standby_cluster.name standby_cluster.hosts standby_cluster.slot`)

// isPublic reports whether every value of the key is safe to show.
func (k Key) isPublic() bool {
	isText := slices.Contains([]string{"string", "list", "map"}, k.Type())
	isPath := strings.HasSuffix(k.Name, "_file") || strings.HasSuffix(k.Name, "_dir")
	return !isText || isPath || len(k.OneOf) > 0 || slices.Contains(publicKeys, k.Name)
}

// redactList returns what is safe to show of a list that is not public.
func redactList(key string, items []string) []string {
	var redactItem func(string) string
	switch key {
	case hbaKey:
		redactItem = redact.Rule
	case "dcs.endpoints":
		redactItem = redactUser
	case "dcs.acl":
		redactItem = redactACL
	default:
		return redact.Command(items)
	}
	safe := slices.Clone(items)
	for i, item := range safe {
		safe[i] = redactItem(item)
	}
	return safe
}

// redactACL removes the ID from an entry of dcs.acl, unless its scheme has no credential there.
func redactACL(text string) string {
	acl, err := ParseACL(text)
	switch {
	case err != nil:
		return redacted
	case slices.Contains([]string{"world", "auth", "ip", "x509", "sasl"}, acl.Scheme):
		return text
	}
	return acl.Scheme + ":" + redacted + ":" + acl.Permissions
}

// redactKey replaces the value of a key with what is safe to show, and returns the texts that it has
// changed. It does not modify a list or map in place, because clones share them.
func (c *Config) redactKey(key Key) (changed []string) {
	if key.isPublic() {
		return nil
	}
	switch v := key.field(c).(type) {
	case *string:
		if safe := redact.Script(*v); strings.Contains(safe, redacted) {
			changed = []string{*v}
			*v = safe
		}
	case *[]string:
		safe := redactList(key.Name, *v)
		changed = slices.DeleteFunc(slices.Clone(*v), func(item string) bool { return slices.Contains(safe, item) })
		*v = safe
	case *map[string]string:
		*v = maps.Clone(*v)
		for name, text := range *v {
			if safe := redact.Parameter(name, text); safe != text {
				changed = append(changed, text)
				(*v)[name] = safe
			}
		}
	}
	return changed
}

// Redacted returns a copy of the configuration that is safe to show. It is only for output.
func (c *Config) Redacted() *Config {
	safe := c.clone()
	for _, key := range Keys() {
		safe.redactKey(key)
	}
	return safe
}

// RedactedValues returns the values, list elements and arguments that [Config.Redacted] changes. Of an
// access rule, it returns only the fields that change.
func (c *Config) RedactedValues() (values []string) {
	safe := c.clone()
	for _, key := range Keys() {
		for _, text := range safe.redactKey(key) {
			if key.Name != hbaKey {
				values = append(values, text)
				continue
			}
			kept := strings.Fields(redact.Rule(text))
			values = append(values, slices.DeleteFunc(strings.Fields(text), func(field string) bool { return slices.Contains(kept, field) })...)
		}
	}
	return values
}

// SecretKeyInFile returns the first key whose value in the configuration file is not safe to show, or "".
func (c *Config) SecretKeyInFile() string {
	scratch := c.clone()
	for _, key := range Keys() {
		from := c.origins[key.Name]
		if from.file == "" || from.variable != "" {
			continue
		}
		_, hasFile := c.origins[key.Name+"_file"]
		if key.Secret() && !hasFile || len(scratch.redactKey(key)) > 0 {
			return key.Name
		}
	}
	return ""
}

// Redacted returns a copy of the record that is safe to show. It is only for output.
func (r *Record) Redacted() *Record {
	return r.mapTexts(func(key, entry, text string) string {
		if entry != "" {
			return redact.Parameter(entry, text)
		}
		return redactList(key, []string{text})[0]
	})
}

// WithSecretsOf returns a copy of the record in which each redacted value is replaced with the value
// in current from which it was derived. A value without exactly one such origin remains, and is invalid.
func (r *Record) WithSecretsOf(current *Record) *Record {
	c := current.config()
	return r.mapTexts(func(key, entry, text string) string {
		var origins []string
		switch {
		case !strings.Contains(text, redacted):
		case key == hbaKey:
			origins = slices.DeleteFunc(slices.Clone(c.Postgres.HBA), func(rule string) bool { return redact.Rule(rule) != text })
		case text == redacted && c.Postgres.Parameters[entry] != "":
			origins = []string{c.Postgres.Parameters[entry]}
		}
		if len(origins) == 1 {
			return origins[0]
		}
		return text
	})
}

// mapTexts returns a copy of the record in which change has replaced each text that is not public. The
// entry is the name of a map's entry, or "".
func (r *Record) mapTexts(change func(key, entry, text string) string) *Record {
	if r == nil {
		return nil
	}
	copied := *r
	copied.values = slices.Clone(r.values)
	for i := range copied.values {
		key := copied.values[i].key
		v := &copied.values[i].value
		if key.isPublic() {
			continue
		}
		if v.kind == scalar {
			v.text = change(key.Name, "", v.text)
		}
		v.items = slices.Clone(v.items)
		for j, item := range v.items {
			v.items[j].text = change(key.Name, "", item.text)
		}
		v.fields = slices.Clone(v.fields)
		for j, entry := range v.fields {
			v.fields[j].text = change(key.Name, entry.name, entry.text)
		}
	}
	return &copied
}

// checkNotRedacted rejects a configuration that was copied from redacted output.
func (l *loader) checkNotRedacted() {
	for _, key := range l.keys {
		if key.isPublic() {
			continue
		}
		if shown, _ := l.config.show(key); strings.Contains(shown, redacted) {
			l.at(key.Name, "contains "+redacted+" in place of a value; get the value with pghad show-config --show-secrets")
		}
	}
}
