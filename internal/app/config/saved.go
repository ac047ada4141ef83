package config

import (
	"maps"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/postgres/conf"
)

// SavedFile is the file in the data directory that carries the configuration into every base backup.
const SavedFile = "pghad.json"

// Saved is the content of SavedFile. Fields may be added but never renamed or removed.
//
// The only values that can be secret are parameters and access rules. It has only those that are in
// effect, which PostgreSQL's own files in the data directory contain too.
type Saved struct {
	Cluster  string            `json:"cluster"`
	Settings []SavedSetting    `json:"settings"`
	Omitted  []string          `json:"omitted,omitempty"` // the names of the settings that are not restorable
	Locale   string            `json:"locale,omitempty"`
	Defaults map[string]string `json:"defaults,omitempty"` // postgres.defaults, only for comparison
}

// SavedSetting is a setting and its origin.
type SavedSetting struct {
	Setting
	ClusterWide bool `json:"cluster_wide,omitempty"`
}

// Saved returns the part of the configuration that a backup carries.
func (c *Config) Saved() Saved {
	saved := Saved{Cluster: c.Cluster, Locale: c.Initdb.Locale, Defaults: c.Postgres.Defaults}
	clusterWide := c.record.shown()
	settings := c.SharedSettings()
	// A cluster-wide value may be waiting for a restart of the agent. Parameters and rules never are.
	isLive := func(s Setting) bool { return s.Key == parametersKey || s.Key == hbaKey }
	settings = Override(settings, slices.DeleteFunc(c.record.config().SharedSettings(), isLive))
	for _, s := range settings {
		if !s.Restorable() {
			saved.Omitted = append(saved.Omitted, s.Name())
			continue
		}
		_, inRecord := clusterWide[s.Name()]
		delete(clusterWide, s.Name())
		saved.Settings = append(saved.Settings, SavedSetting{s, inRecord})
	}
	saved.Omitted = slices.AppendSeq(saved.Omitted, maps.Keys(clusterWide))
	if c.Zone != "" {
		saved.Omitted = append(saved.Omitted, "zone")
	}
	slices.Sort(saved.Omitted)
	saved.Omitted = slices.Compact(saved.Omitted)
	return saved
}

// siteKeys lists the shared keys that depend on a cluster's hosts, network or store, as prefixes of
// their names with a final dot.
var siteKeys = []string{
	"dcs.", "namespace.", "trusted_network.", "api.allow.", "postgres.extra_socket_dirs.", "postgres.replication.limit_by_hba.",
	"standby_cluster.",
}

// Restorable reports whether a new cluster may take the setting from a backup.
func (s Setting) Restorable() bool {
	describesSite := slices.ContainsFunc(siteKeys, func(prefix string) bool { return strings.HasPrefix(s.Key+".", prefix) })
	namesHostFile := s.Key == parametersKey && conf.IsHostTLSSetting(s.Entry)
	// A command can contain a secret, and whoever can write to the repository must not choose it.
	return s.CheckShared() == nil && !describesSite && !namesHostFile && !s.IsCommand()
}

const parametersKey = "postgres.parameters"

// IsCommand reports whether a node may run the value. That is assumed of every text that is not known
// to be something else.
func (s Setting) IsCommand() bool {
	switch s.Key {
	case parametersKey:
		return conf.IsCommand(s.Entry)
	case hbaKey, "dcs.acl":
		return false
	}
	return slices.ContainsFunc(Keys(), func(k Key) bool { return k.Name == s.Key && !k.isPublic() })
}

// ParseSettings parses settings for all nodes of a new cluster, in the syntax of the configuration
// file. The result has only those settings and the defaults. The error is an [*Error].
func ParseSettings(name string, data []byte) (*Config, error) {
	l := newLoader(Options{File: name, Text: append([]byte{}, data...)})
	for _, key := range l.keys {
		if l.isSet(key.Name) && !key.shared() {
			l.at(key.Name, "is specific to one node; remove it from this file")
		}
	}
	for _, parameter := range hostParameters {
		if _, isSet := l.config.Postgres.Parameters[parameter]; isSet {
			l.at(parametersKey, parameter+" is specific to one node; remove it from this file")
		}
	}
	if len(l.problems) > 0 {
		return nil, &Error{Problems: l.withCauses(nil)}
	}
	return l.config, nil
}

// Override returns the settings of both lists. Those of the second replace any of the same name.
func Override(under, over []Setting) []Setting {
	isReplaced := func(s Setting) bool { return s.In(over) }
	return append(slices.DeleteFunc(slices.Clone(under), isReplaced), over...)
}

// In reports whether the list has a setting of the same name. Parameter names are not case-sensitive.
func (s Setting) In(settings []Setting) bool {
	return slices.ContainsFunc(settings, func(other Setting) bool { return strings.EqualFold(s.Name(), other.Name()) })
}

// Equal reports whether two settings have the same name and value.
func (s Setting) Equal(other Setting) bool {
	return strings.EqualFold(s.Name(), other.Name()) && s.Value == other.Value && slices.Equal(s.List, other.List)
}
