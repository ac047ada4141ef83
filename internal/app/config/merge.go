package config

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
)

// Merge returns the record with a JSON merge patch applied. A null value removes a key, a map entry
// or a whole section, and maps are merged by entry. The name argument identifies the patch in error
// messages. The error is an [*Error].
func (r *Record) Merge(name string, change []byte) (*Record, error) {
	root, err := objectOf(name, change)
	if err != nil {
		return nil, err
	}
	fields := map[string]field{}
	for _, v := range r.all() {
		fields[v.key.Name] = field{name: v.key.Name, at: v.value.at, value: v.value}
	}
	for _, section := range nullSections("", root.fields) {
		maps.DeleteFunc(fields, func(key string, _ field) bool { return strings.HasPrefix(key, section) })
	}
	for _, f := range flatten("", root.fields) {
		before := fields[f.name]
		switch {
		case f.kind == null && isClusterKey(f.name):
			delete(fields, f.name)
		case f.kind == mapping && isClusterKey(f.name):
			f.value = mergeElements(before.value, f.value)
			fields[f.name] = f
			if len(f.fields) == 0 {
				delete(fields, f.name)
			}
		default:
			fields[f.name] = f
		}
	}
	var all []field
	for _, key := range slices.Sorted(maps.Keys(fields)) {
		all = append(all, fields[key])
	}
	return newRecord(all)
}

// nullSections returns the names of the sections that are set to null, each with a trailing dot.
func nullSections(prefix string, fields []field) []string {
	var sections []string
	for _, f := range fields {
		if f.kind == null {
			sections = append(sections, prefix+f.name+".")
		}
		sections = append(sections, nullSections(prefix+f.name+".", f.fields)...)
	}
	return sections
}

// RecordOf parses a record from a JSON object. The keys can be dotted, as in the store, or nested,
// as in a file. The name argument identifies the object in error messages. The error is an
// [*Error].
func RecordOf(name string, object []byte) (*Record, error) {
	root, err := objectOf(name, object)
	if err != nil {
		return nil, err
	}
	return newRecord(flatten("", root.fields))
}

func objectOf(name string, text []byte) (value, error) {
	at := origin{variable: name}
	var whole json.RawMessage
	if err := json.Unmarshal(text, &whole); err != nil { // fromJSON would ignore trailing data
		return value{}, &Error{[]Problem{{Where: at.String(), Sentence: "invalid JSON: " + err.Error()}}}
	}
	root, err := fromJSON(at, whole)
	switch {
	case err != nil:
		return value{}, &Error{[]Problem{{Where: at.String(), Sentence: err.Error()}}}
	case root.kind != mapping:
		return value{}, &Error{[]Problem{{Where: at.String(), Sentence: "is not a JSON object"}}}
	}
	return root, nil
}

func isClusterKey(name string) bool {
	return slices.ContainsFunc(clusterKeys(), func(k Key) bool { return k.Name == name })
}

// mergeElements applies changes to the entries of a map. Names are compared case-insensitively,
// like PostgreSQL parameter names.
func mergeElements(before, change value) value {
	after := value{at: change.at, kind: mapping}
	changed := make(map[string]bool, len(change.fields))
	for _, f := range change.fields {
		changed[strings.ToLower(f.name)] = true
	}
	for _, f := range before.fields {
		if !changed[strings.ToLower(f.name)] {
			after.fields = append(after.fields, f)
		}
	}
	for _, f := range change.fields {
		if f.kind != null {
			after.fields = append(after.fields, f)
		}
	}
	return after
}
