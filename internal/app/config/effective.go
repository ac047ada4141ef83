package config

import (
	"maps"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
)

// WithRecord returns a copy of the configuration that uses r as its cluster-wide configuration. If
// r conflicts with this node's settings, the error is an [*Error].
func (c *Config) WithRecord(r *Record) (*Config, error) {
	l := &loader{opts: c.base.opts, keys: Keys(), config: c.base.config.clone()}
	return l.finish(r)
}

// WithMode returns a copy of the configuration with the mode that the cluster is actually running
// in. It is used when neither the file nor the cluster-wide configuration sets the mode.
func (c *Config) WithMode(mode string) *Config {
	running := c.clone()
	running.Mode = mode
	running.origins["mode"] = origin{variable: "the running cluster"}
	return running
}

// AgentPIDFile returns the path of the file that identifies the node's running agent.
func (c *Config) AgentPIDFile() string { return filepath.Join(c.Postgres.StateDir, "agent.pid") }

// Record returns the cluster-wide configuration that c includes, or nil if there is none.
func (c *Config) Record() *Record { return c.record }

func (c *Config) clone() *Config {
	copied := *c
	copied.origins = maps.Clone(c.origins)
	return &copied
}

// fromRecord applies the cluster-wide values. Maps are merged by entry.
func (l *loader) fromRecord(r *Record) {
	for _, v := range r.all() {
		at := v.value.at
		if before, ok := l.config.origins[v.key.Name]; ok {
			at.over = before.String()
		}
		if held, ok := v.key.field(l.config).(*map[string]string); ok {
			set := map[string]string{}
			_ = storeMap(&set, v.value) // already validated
			*held = mergeFold(*held, set)
		} else if err := store(v.key.field(l.config), v.value); err != nil {
			l.problem(v.value.at, v.key.Name, err.Error())
			continue
		}
		l.config.origins[v.key.Name] = at
		l.config.noteEntries(v.key.Name, v.value)
	}
}

// mergeFold merges two maps. An entry of the second map replaces any entry of the first map that
// has the same name, ignoring case.
func mergeFold(under, over map[string]string) map[string]string {
	merged := maps.Clone(over)
	replaced := make(map[string]bool, len(over))
	for name := range over {
		replaced[strings.ToLower(name)] = true
	}
	for name, text := range under {
		if !replaced[strings.ToLower(name)] {
			merged[name] = text
		}
	}
	return merged
}

// Effective returns the configuration that results when an agent that is running with c applies the
// wanted configuration without a restart. The keys result lists the keys that changed, and the
// pending result lists the keys that keep their old value until a restart. The fixed argument holds
// the prefixes of keys that normally change without a restart, but that this agent cannot change.
//
// If the combination of old and new values is invalid, the error is an [*Error] and the caller must
// not apply any change.
func (c *Config) Effective(wanted *Config, fixed ...string) (mixed *Config, keys, pending []string, err error) {
	mixed = wanted.clone()
	if wanted.Initdb.PasswordFile != "" && wanted.Initdb.Role() != c.Initdb.Role() {
		// The password belongs to the role, which changes only with a restart.
		fixed = append(slices.Clip(fixed), "initdb.password_file")
	}
	for _, key := range Keys() {
		now := key.field(c)
		then := key.field(mixed)
		switch {
		case reflect.DeepEqual(now, then):
		case key.Name == "dcs.password" && c.DCS.PasswordFile != "" && c.DCS.PasswordFile == wanted.DCS.PasswordFile:
			// The password file is reread at every login, so there is nothing to apply.
		case key.Live && !slices.ContainsFunc(fixed, func(f string) bool { return strings.HasPrefix(key.Name, f) }):
			keys = append(keys, key.Name)
		default:
			pending = append(pending, key.Name)
			reflect.ValueOf(then).Elem().Set(reflect.ValueOf(now).Elem())
			if from, ok := c.origins[key.Name]; ok {
				mixed.origins[key.Name] = from
			} else {
				delete(mixed.origins, key.Name)
			}
		}
	}
	l := &loader{opts: wanted.base.opts, keys: Keys(), config: mixed}
	l.check()
	if len(l.problems) > 0 {
		return nil, nil, nil, &Error{Problems: l.problems}
	}
	return mixed, keys, pending, nil
}
