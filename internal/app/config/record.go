package config

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
)

// Record is the cluster-wide configuration. It contains values for keys that have [Key.Cluster]
// set. A Record is immutable, and a nil Record is empty.
type Record struct {
	version uint64
	nonce   string
	values  []recordValue // in the order of Keys
}

type recordValue struct {
	key   Key
	value value
}

// Version returns the record's version in the store, or 0 if the record did not come from the
// store.
func (r *Record) Version() uint64 {
	if r == nil {
		return 0
	}
	return r.version
}

// Nonce returns the random value that distinguishes records with the same version.
func (r *Record) Nonce() string {
	if r == nil {
		return ""
	}
	return r.nonce
}

// Sets reports whether the record sets the key.
func (r *Record) Sets(key string) bool {
	return slices.ContainsFunc(r.all(), func(v recordValue) bool { return v.key.Name == key })
}

// Empty reports whether the record sets no keys.
func (r *Record) Empty() bool { return r == nil || len(r.values) == 0 }

func (r *Record) all() []recordValue {
	if r == nil {
		return nil
	}
	return r.values
}

// recordOrigin returns the origin of the values in the given version of the record.
func recordOrigin(version uint64) origin {
	return origin{variable: fmt.Sprintf("cluster-wide configuration, version %d", version)}
}

// DecodeRecord decodes the record from the store. The error is an [*Error] that lists every key
// that is unknown to this release, is not cluster-wide, or has a value of the wrong type.
func DecodeRecord(stored record.Config) (*Record, error) {
	at := recordOrigin(stored.Version)
	root := value{at: at, kind: mapping}
	for _, name := range slices.Sorted(maps.Keys(stored.Values)) {
		v, err := fromJSON(at, stored.Values[name])
		if err != nil {
			return nil, &Error{[]Problem{{Where: at.String(), Key: name, Sentence: err.Error()}}}
		}
		root.fields = append(root.fields, field{name: name, at: at, value: v})
	}
	r, err := newRecord(root.fields)
	if err != nil {
		return nil, err
	}
	r.version = stored.Version
	r.nonce = stored.Nonce
	return r, nil
}

// ParseRecord parses a record in the YAML syntax of the configuration file. The name argument
// identifies the input in error messages. The error is an [*Error].
func ParseRecord(name string, data []byte) (*Record, error) {
	root, problem := parse(name, data)
	if problem != nil {
		return nil, &Error{[]Problem{*problem}}
	}
	return newRecord(flatten("", root.fields))
}

// flatten converts nested sections into fields with dotted names.
func flatten(prefix string, fields []field) []field {
	var flat []field
	for _, f := range fields {
		f.name = prefix + f.name
		section := slices.ContainsFunc(Keys(), func(k Key) bool { return strings.HasPrefix(k.Name, f.name+".") })
		switch {
		case section && f.kind == mapping:
			flat = append(flat, flatten(f.name+".", f.fields)...)
		case section && f.kind == null: // an empty section is ignored
		default:
			flat = append(flat, f)
		}
	}
	return flat
}

// newRecord builds a record and validates the names and types of its fields.
func newRecord(fields []field) (*Record, error) {
	l := &loader{keys: clusterKeys(), config: &Config{origins: map[string]origin{}}}
	r := &Record{}
	for _, f := range fields {
		i := slices.IndexFunc(l.keys, func(k Key) bool { return k.Name == f.name })
		switch {
		case i < 0:
			l.problem(f.at, f.name, notClusterWide(f.name))
		case f.kind == null:
			l.problem(f.at, f.name, "has no value; add one or remove the key")
		case l.isSet(f.name):
			l.problem(f.at, f.name, "is set twice; remove one of the values")
		default:
			before := len(l.problems)
			l.set(l.keys[i], f.value)
			if len(l.problems) == before {
				r.values = append(r.values, recordValue{l.keys[i], f.value})
			}
		}
	}
	if len(l.problems) > 0 {
		return nil, &Error{l.problems}
	}
	r.sort()
	return r, nil
}

func (r *Record) sort() {
	order := func(v recordValue) int {
		return slices.IndexFunc(Keys(), func(k Key) bool { return k.Name == v.key.Name })
	}
	slices.SortFunc(r.values, func(a, b recordValue) int { return cmp.Compare(order(a), order(b)) })
}

// clusterKeys returns the keys that can be set cluster-wide.
func clusterKeys() []Key {
	return slices.DeleteFunc(Keys(), func(k Key) bool { return !k.Cluster })
}

// notClusterWide explains why a key is not allowed in a record and suggests an alternative.
func notClusterWide(name string) string {
	if slices.ContainsFunc(Keys(), func(k Key) bool { return k.Name == name }) {
		return "cannot be set cluster-wide; set it in the configuration file of each node"
	}
	if advice := fromPatroni(name); advice != "" {
		return advice
	}
	var names []string
	for _, key := range clusterKeys() {
		names = append(names, key.Name)
	}
	if suggestion := nearestName(name, names); suggestion != "" {
		return "unknown key; did you mean " + suggestion + "?"
	}
	for _, wide := range names {
		if wide[strings.LastIndexByte(wide, '.')+1:] == name {
			return "unknown key; did you mean " + wide + "?"
		}
	}
	if parameter := strings.TrimPrefix(name, "postgres."); strings.Contains(parameter, "_") && !strings.Contains(parameter, ".") {
		return "unknown key; for a PostgreSQL parameter, use postgres.parameters." + parameter
	}
	return "unknown key; the cluster-wide keys are " + strings.Join(names, ", ")
}

// fromJSON decodes one JSON value. The error message is meant to be appended to the name of the
// configuration key.
func fromJSON(at origin, raw json.RawMessage) (value, error) {
	decoder := json.NewDecoder(bytes.NewReader(raw))
	decoder.UseNumber()
	var decoded any
	if err := decoder.Decode(&decoded); err != nil {
		return value{}, fmt.Errorf("invalid JSON: %w", err)
	}
	return valueOf(at, decoded), nil
}

func valueOf(at origin, decoded any) value {
	v := value{at: at, kind: scalar}
	switch d := decoded.(type) {
	case nil:
		v.kind = null
	case string:
		v.text = d
	case bool:
		v.text = strconv.FormatBool(d)
	case json.Number:
		v.text = d.String()
	case []any:
		v.kind = list
		for _, item := range d {
			v.items = append(v.items, valueOf(at, item))
		}
	case map[string]any:
		v.kind = mapping
		for _, name := range slices.Sorted(maps.Keys(d)) {
			v.fields = append(v.fields, field{name: name, at: at, value: valueOf(at, d[name])})
		}
	}
	return v
}

// config returns a Config that contains only the record's values.
func (r *Record) config() *Config {
	c := &Config{origins: map[string]origin{}}
	for _, v := range r.all() {
		_ = store(v.key.field(c), v.value) // already validated
		c.origins[v.key.Name] = v.value.at
	}
	return c
}

// Values returns the record in the form in which it is stored.
func (r *Record) Values() map[string]json.RawMessage {
	values := map[string]json.RawMessage{}
	c := r.config()
	for _, v := range r.all() {
		held := v.key.field(c)
		if d, ok := held.(*time.Duration); ok {
			held = d.String()
		}
		values[v.key.Name] = stored.Encode(held)
	}
	return values
}

// YAML returns the record as YAML for editing, or "" if the record is empty. Each list item and map
// entry has its own line, so that diff can compare the text with a file.
func (r *Record) YAML() string {
	var lines yamlWriter
	c := r.config()
	for _, v := range r.all() {
		var items []string
		switch held := v.key.field(c).(type) {
		case *[]string:
			for _, item := range *held {
				items = append(items, "- "+plainInBlock(item))
			}
		case *map[string]string:
			for _, name := range slices.Sorted(maps.Keys(*held)) {
				items = append(items, plain(name)+": "+plainInBlock((*held)[name]))
			}
		}
		if len(items) > 0 {
			lines.block(v.key.Name, items)
			continue
		}
		shown, _ := c.show(v.key)
		lines.line(v.key.Name, shown)
	}
	return lines.String()
}

// ClusterKeys returns the keys that can be set cluster-wide, in the order of [Keys].
func ClusterKeys() []Key { return clusterKeys() }

// Edit is a change to one key or to one map entry, such as postgres.parameters.NAME.
type Edit struct {
	Key   string
	Text  string // same syntax as an environment variable
	Unset bool
}

// ParseEdit parses "KEY=VALUE".
func ParseEdit(text string) (Edit, error) {
	key, value, ok := strings.Cut(text, "=")
	if !ok || strings.TrimSpace(key) == "" {
		return Edit{}, fmt.Errorf("%q is not in the form KEY=VALUE", text)
	}
	return Edit{Key: strings.TrimSpace(key), Text: value}, nil
}

// With returns a new record with the edits applied in order. Unsetting a key that is not set is not
// an error. The error is an [*Error].
func (r *Record) With(edits []Edit) (*Record, error) {
	fields := map[string]field{}
	for _, v := range r.all() {
		fields[v.key.Name] = field{name: v.key.Name, at: v.value.at, value: v.value}
	}
	var problems []Problem
	keys := clusterKeys()
	entries := entryEdits{}
	for _, edit := range edits {
		if problem := edit.apply(keys, fields, entries); problem != nil {
			problems = append(problems, *problem)
		}
	}
	if len(problems) > 0 {
		return nil, &Error{problems}
	}
	for name, edited := range entries {
		change := value{kind: mapping}
		for _, entry := range slices.Sorted(maps.Keys(edited)) {
			change.at = edited[entry].at
			change.fields = append(change.fields, edited[entry])
		}
		merged := mergeElements(fields[name].value, change)
		fields[name] = (field{name: name, at: merged.at, value: merged})
		if len(merged.fields) == 0 {
			delete(fields, name)
		}
	}
	var all []field
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		all = append(all, fields[name])
	}
	return newRecord(all)
}

// entryEdits holds the last edit of each map entry, by key and by the entry's name in lower case.
// Collecting them lets each map be rebuilt only once. A null value removes the entry.
type entryEdits map[string]map[string]field

func (e Edit) apply(keys []Key, fields map[string]field, entries entryEdits) *Problem {
	v := value{at: origin{variable: "--set"}, kind: scalar, text: e.Text}
	if e.Unset {
		v = value{at: origin{variable: "--unset"}, kind: null}
	}
	for _, key := range keys {
		entry, inside := strings.CutPrefix(e.Key, key.Name+".")
		switch {
		case e.Key == key.Name && e.Unset:
			delete(fields, key.Name)
			delete(entries, key.Name)
			return nil
		case e.Key == key.Name:
			whole, problem := key.parse(v.at, e.Text)
			if problem == nil {
				fields[key.Name] = field{name: key.Name, at: v.at, value: whole}
				delete(entries, key.Name)
			}
			return problem
		case inside && entry != "" && key.Type() == "map":
			if entries[key.Name] == nil {
				entries[key.Name] = map[string]field{}
			}
			entries[key.Name][strings.ToLower(entry)] = field{name: entry, at: v.at, value: v}
			return nil
		}
	}
	return &Problem{Where: v.at.String(), Key: e.Key, Sentence: notClusterWide(e.Key)}
}

// Change is one difference between two records.
type Change struct {
	Key    string // a key or a map entry, such as postgres.parameters.NAME
	Before string // YAML value; empty if the key was not set
	After  string // YAML value; empty if the key was removed
	Live   bool   // false if the change requires a restart of the agent
}

// Changes returns the differences between two records, in the order of [Keys]. Their values are
// redacted, so Before and After can be equal.
func Changes(from, to *Record) []Change {
	changes := []Change{}
	before := from.shown()
	after := to.shown()
	safeBefore := from.Redacted().shown()
	safeAfter := to.Redacted().shown()
	names := slices.Concat(from.names(), to.names())
	slices.SortStableFunc(names, func(a, b shownName) int {
		return cmp.Or(cmp.Compare(a.order, b.order), cmp.Compare(a.name, b.name))
	})
	for _, n := range slices.Compact(names) {
		if before[n.name] != after[n.name] {
			changes = append(changes, Change{Key: n.name, Before: safeBefore[n.name], After: safeAfter[n.name], Live: n.live})
		}
	}
	return changes
}

type shownName struct {
	name  string
	order int
	live  bool
}

func (r *Record) names() []shownName {
	var names []shownName
	for _, v := range r.all() {
		order := slices.IndexFunc(Keys(), func(k Key) bool { return k.Name == v.key.Name })
		if v.value.kind != mapping {
			names = append(names, shownName{v.key.Name, order, v.key.Live})
		}
		for _, f := range v.value.fields {
			names = append(names, shownName{v.key.Name + "." + f.name, order, v.key.Live})
		}
	}
	return names
}

func (r *Record) shown() map[string]string {
	shown := map[string]string{}
	c := r.config()
	for _, v := range r.all() {
		if v.value.kind != mapping {
			shown[v.key.Name], _ = c.show(v.key)
		}
		for _, f := range v.value.fields {
			shown[v.key.Name+"."+f.name] = plain(f.text)
		}
	}
	return shown
}

// WithStored is like WithRecord for a record as it is stored, which may be empty.
func (c *Config) WithStored(stored record.Config) (*Config, error) {
	if len(stored.Values) == 0 {
		return c, nil
	}
	decoded, err := DecodeRecord(stored)
	if err != nil {
		return nil, err
	}
	return c.WithRecord(decoded)
}
