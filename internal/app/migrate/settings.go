package migrate

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/input"
	"github.com/pghad/pghad/internal/osuser"
)

// setting is one value in Patroni's configuration. A nil *setting is a key that is not set.
//
// Reading a setting has no effect. It counts as handled only when it is passed to converter.set or
// named in a note, and every setting that is not handled is reported at the end of the conversion.
type setting struct {
	name    string   // the name in messages, which identifies the source
	keys    []string // the position in the effective configuration
	value   any
	handled bool
}

// text returns the value of a scalar, or an empty string.
func (s *setting) text() string {
	if s == nil {
		return ""
	}
	text, _ := textOf(s.value)
	return text
}

// isTrue reports whether Patroni parses the value as true.
func (s *setting) isTrue() bool {
	value, _ := parseBool(s.text())
	return value
}

// isTruthy reports whether Python treats the value as true, which it does for any string other than
// "". Patroni tests its Boolean tags in that way.
func (s *setting) isTruthy() bool {
	return s != nil && !slices.Contains([]any{false, int64(0), 0.0, ""}, s.value)
}

// dynamicKey is the first key of the settings that exist only in the dynamic configuration. A
// section of that name in the local file is only reported.
const dynamicKey = "@"

// dynamicFile is the file in the data directory in which Patroni caches the dynamic configuration.
const dynamicFile = "patroni.dynamic.json"

// commandLine lists the parameters that Patroni takes only from the dynamic configuration and
// passes on the command line, with the lowest value that it accepts for the integers among them.
var commandLine = map[string]int{
	"listen_addresses": 0, "port": 0, "cluster_name": 0, "wal_level": 0, "hot_standby": 0, "wal_log_hints": 0, "track_commit_timestamp": 0,
	"wal_keep_size": 0, "wal_keep_segments": 1, "max_connections": 25, "max_wal_senders": 3, "max_replication_slots": 4,
	"max_prepared_transactions": 0, "max_locks_per_transaction": 32, "max_worker_processes": 2,
}

// load builds Patroni's effective configuration. The environment takes precedence over the local
// file, and the local file over the dynamic configuration.
func (c *converter) load(local document) {
	c.loadEnvironment()
	walk(local, nil, func(keys []string, value any) {
		s := &setting{name: joinKeys(keys), keys: keys, value: value}
		_, isCommandLine := commandLine[parameterName(keys)]
		switch {
		case keys[0] == "bootstrap" && len(keys) > 1 && keys[1] == "dcs": // see loadDynamic
		case keys[0] == dynamicKey:
			c.all = append(c.all, s)
		case isCommandLine || s.name == "postgresql.use_slots":
			c.report("was not converted, because Patroni ignores it outside the dynamic configuration", s)
		default:
			c.add(s)
		}
	})
	own, _ := local["postgresql"].(document)
	dynamic, prefix := c.loadDynamic(local)
	walk(dynamic, nil, func(keys []string, value any) {
		s := &setting{name: prefix + joinKeys(keys), keys: keys, value: value}
		if keys[0] != "postgresql" || len(keys) == 1 {
			s.keys = append([]string{dynamicKey}, keys...)
			c.add(s)
			return
		}
		switch _, isLocal := own[keys[1]]; {
		case slices.Contains([]string{"connect_address", "proxy_address", "listen", "config_dir", "data_dir", "pgpass", "authentication"}, keys[1]):
			c.report("was not converted, because Patroni ignores it in the dynamic configuration", s)
		case isLocal && keys[1] != "parameters" && keys[1] != "use_slots":
			c.omit(overridden, s)
		default:
			c.add(s)
		}
	})
}

// loadEnvironment adds the PATRONI_ environment variables.
func (c *converter) loadEnvironment() {
	for _, entry := range slices.Sorted(slices.Values(c.site.Env)) {
		name, text, _ := strings.Cut(entry, "=")
		rest, isPatroni := strings.CutPrefix(name, "PATRONI_")
		if !isPatroni || text == "" {
			continue
		}
		s := &setting{name: name, keys: strings.Split(environmentPath(rest), "."), value: text}
		if strings.HasSuffix(name, "_HOSTS") {
			if !strings.Contains(text, "[") && !strings.HasPrefix(strings.TrimSpace(text), "-") {
				text = "[" + text + "]"
			}
			if list, err := parseValue([]byte(text)); err == nil {
				s.value = list
			}
		}
		c.add(s)
	}
	if len(c.all) == 0 {
		c.remark("environment", "no PATRONI_ variables are set; if Patroni's service sets any, run this command with the same variables")
	}
}

// loadDynamic returns the dynamic configuration and the prefix for the names of its settings.
func (c *converter) loadDynamic(local document) (dynamic document, prefix string) {
	bootstrap, _ := local["bootstrap"].(document)
	initial, isMap := bootstrap["dcs"].(document)
	text, err := c.read(filepath.Join(c.get("postgresql.data_dir").text(), dynamicFile))
	if err == nil && json.Valid(text) {
		// YAML parsers reject the surrogate pairs with which Python escapes some characters.
		var decoded any
		decoder := json.NewDecoder(bytes.NewReader(text))
		decoder.UseNumber()
		if err = decoder.Decode(&decoded); err == nil {
			text, err = json.Marshal(decoded)
		}
	}
	if err == nil {
		dynamic, err = parseDocument(text)
	}
	if err == nil {
		c.omit("superseded by the current dynamic configuration in "+dynamicFile, &setting{name: "bootstrap.dcs", value: bootstrap["dcs"]})
		return dynamic, dynamicFile + ":"
	}
	if !isMap {
		c.all = append(c.all, &setting{name: "bootstrap.dcs", value: bootstrap["dcs"]})
	}
	c.remark("bootstrap.dcs", fmt.Sprintf("holds only the initial settings; later changes made with patronictl edit-config could not be read (%s); "+
		"run this command on the node, as root", firstLine(err.Error())))
	return initial, "bootstrap.dcs."
}

// add adds a setting to the effective configuration, unless its key is already set.
func (c *converter) add(s *setting) {
	if name := parameterName(s.keys); name != "" {
		s.keys = []string{"postgresql", "parameters", name}
	}
	if path := joinKeys(s.keys); c.effective[path] == nil {
		c.effective[path] = s
		c.all = append(c.all, s)
		return
	}
	c.omit(overridden, s)
}

// parameterName returns the lowercase name of the PostgreSQL parameter at a position, or "".
func parameterName(keys []string) string {
	if len(keys) != 3 || keys[0] != "postgresql" || keys[1] != "parameters" {
		return ""
	}
	return strings.ToLower(keys[2])
}

func joinKeys(keys []string) string {
	path := ""
	for _, key := range keys {
		path = pathOf(path, key) + "."
	}
	return strings.TrimSuffix(path, ".")
}

// at returns the setting at a position if it is a scalar or, with list, a list of scalars.
func (c *converter) at(keys []string, list bool) *setting {
	s := c.effective[joinKeys(keys)]
	if s == nil {
		return nil
	}
	items, isList := s.value.([]any)
	if !isList || !list {
		items = []any{s.value}
	}
	for _, item := range items {
		if _, isScalar := textOf(item); !isScalar {
			return nil
		}
	}
	return s
}

// get returns the first of the scalars at the given dotted paths that is set.
func (c *converter) get(paths ...string) *setting {
	for _, path := range paths {
		if s := c.at(strings.Split(path, "."), false); s != nil {
			return s
		}
	}
	return nil
}

// list returns the setting at a dotted path and its elements. A scalar is split at commas.
func (c *converter) list(path string) (*setting, []string) {
	s := c.at(strings.Split(path, "."), true)
	if s == nil {
		return nil, nil
	}
	items, isList := s.value.([]any)
	if !isList {
		return s, splitList(s.text())
	}
	texts := make([]string, len(items))
	for i, item := range items {
		texts[i], _ = textOf(item)
	}
	return s, texts
}

// below returns the settings at or below the given dotted paths.
func (c *converter) below(paths ...string) []*setting {
	var found []*setting
	for _, path := range paths {
		keys := strings.Split(path, ".")
		for _, s := range c.all {
			if len(s.keys) >= len(keys) && slices.Equal(s.keys[:len(keys)], keys) && c.effective[joinKeys(s.keys)] == s {
				found = append(found, s)
			}
		}
	}
	return found
}

// scalars returns the scalars directly below a dotted path, by key.
func (c *converter) scalars(path string) map[string]*setting {
	found := map[string]*setting{}
	for _, s := range c.below(path) {
		if len(s.keys) == strings.Count(path, ".")+2 && c.at(s.keys, false) != nil {
			found[s.keys[len(s.keys)-1]] = s
		}
	}
	return found
}

// set sets a pghad key, and marks the settings that determine its value as handled.
func (c *converter) set(key string, value any, from ...*setting) {
	c.Keys[key] = value
	markHandled(from...)
}

// put sets one entry of a pghad key whose value is a map.
func (c *converter) put(key, name, value string, from ...*setting) {
	entries, _ := c.Keys[key].(map[string]string)
	if entries == nil {
		entries = map[string]string{}
	}
	entries[name] = value
	c.set(key, entries, from...)
}

// copy sets a pghad key to the first of the given scalars that is set.
func (c *converter) copy(key string, paths ...string) {
	if s := c.get(paths...); s.text() != "" {
		c.set(key, s.text(), s)
	}
}

// key returns the value of a pghad key that is a string.
func (c *converter) key(name string) string {
	text, _ := c.Keys[name].(string)
	return text
}

// report adds a note about settings whose effect changes. It skips those that are not set.
func (c *converter) report(text string, about ...*setting) { c.addNote(Note{Text: text}, about) }

// omit adds a note about settings that can be omitted without effect, unless they are handled.
func (c *converter) omit(reason string, about ...*setting) {
	c.addNote(Note{Text: reason, Harmless: true}, unhandled(about))
}

// remark adds a note about a difference that does not depend on a setting being present.
func (c *converter) remark(subject, text string) {
	c.Notes = append(c.Notes, Note{Keys: []string{subject}, Text: text})
}

// addNote adds a note about the given settings, or adds them to an existing note with the same text.
func (c *converter) addNote(note Note, about []*setting) {
	for _, s := range about {
		if s != nil && s.value != nil && !slices.Contains(note.Keys, s.name) {
			note.Keys = append(note.Keys, s.name)
		}
	}
	markHandled(about...)
	if i := slices.IndexFunc(c.Notes, func(n Note) bool { return n.Text == note.Text }); i >= 0 {
		c.Notes[i].Keys = append(c.Notes[i].Keys, note.Keys...)
	} else if len(note.Keys) > 0 {
		c.Notes = append(c.Notes, note)
	}
}

// orDefault returns a setting, or a placeholder that lets a note name the key if it is not set.
func orDefault(s *setting, name string) *setting {
	return cmp.Or(s, &setting{name: name + " (default)", value: ""})
}

func markHandled(settings ...*setting) {
	for _, s := range settings {
		if s != nil {
			s.handled = true
		}
	}
}

func unhandled(settings []*setting) []*setting {
	return slices.DeleteFunc(slices.Clone(settings), func(s *setting) bool { return s == nil || s.handled })
}

// path returns the location of one of the node's files.
func (c *converter) path(name string) string {
	if c.site.Root == "" {
		return name
	}
	return filepath.Join(c.site.Root, filepath.Clean("/"+name))
}

func (c *converter) read(name string) ([]byte, error) {
	return osuser.Access(c.path(name), input.ReadFile)
}

func sortedKeys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }

func splitList(text string) []string {
	var items []string
	for item := range strings.SplitSeq(text, ",") {
		item = strings.TrimSpace(item)
		if item != "" {
			items = append(items, item)
		}
	}
	return items
}
