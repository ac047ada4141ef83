package config

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/configkey"
)

// kind is the syntactic type of a parsed value. Its text appears in error messages.
type kind string

const (
	null    kind = "nothing"
	scalar  kind = "a single value"
	list    kind = "a list"
	mapping kind = "a map"
)

// value is a parsed value from a file, an environment variable or the store.
type value struct {
	at     origin
	kind   kind
	text   string // set for scalars
	items  []value
	fields []field
}

type field struct {
	name string
	at   origin
	value
}

// store converts v and assigns it to the field that target points to. The error message is meant to
// be appended to the name of the configuration key.
func store(target any, v value) error {
	switch t := target.(type) {
	case *[]string:
		return storeList(t, v)
	case *map[string]string:
		return storeMap(t, v)
	}
	if v.kind != scalar {
		return fmt.Errorf("found %s, but expected a single value%s", v.kind, quotesHint(v.kind))
	}
	switch t := target.(type) {
	case *string:
		*t = v.text
	case *Secret:
		*t = NewSecret(v.text)
	case *bool:
		return storeBool(t, v.text)
	case *int:
		n, err := strconv.Atoi(v.text)
		if err != nil {
			return fmt.Errorf("%q is not a valid integer", v.text)
		}
		*t = n
	case *Size:
		return storeSize(t, v.text)
	case *time.Duration:
		return storeDuration(t, v.text)
	default:
		panic(fmt.Sprintf("config: cannot parse a field of type %T", target)) // a bug in the key table
	}
	return nil
}

func storeBool(target *bool, text string) error {
	switch strings.ToLower(text) { // accept the spellings of both YAML 1.1 and YAML 1.2
	case "true", "yes", "on":
		*target = true
	case "false", "no", "off":
		*target = false
	default:
		return fmt.Errorf("%q is not a valid boolean; use true or false", text)
	}
	return nil
}

// Size is a number of bytes.
type Size int

func storeSize(target *Size, text string) error {
	size, err := configkey.ParseSize(text)
	if err != nil {
		return err
	}
	*target = Size(size)
	return nil
}

func storeDuration(target *time.Duration, text string) error {
	if _, err := strconv.ParseFloat(text, 64); err == nil && text != "0" {
		return fmt.Errorf("%s has no unit; did you mean %ss?", text, text)
	}
	// Also accept PostgreSQL's spellings, such as 5min, 5 min and 7d.
	bare := strings.TrimSuffix(text, "in")
	if number, unit, ok := strings.Cut(bare, " "); ok && strings.Trim(unit, "mshd") == "" {
		bare = number + unit
	}
	if days, ok := strings.CutSuffix(bare, "d"); ok {
		if n, err := strconv.ParseUint(days, 10, 16); err == nil {
			bare = strconv.FormatUint(24*n, 10) + "h"
		}
	}
	d, err := time.ParseDuration(bare)
	if err != nil {
		return fmt.Errorf("%q is not a valid duration; use a number with a unit (ms, s, m, h or d), such as 10s or 500ms", text)
	}
	*target = d
	return nil
}

func storeList(target *[]string, v value) error {
	if v.kind != list {
		return fmt.Errorf("found %s, but expected a list, such as [a, b]", v.kind)
	}
	items := make([]string, len(v.items))
	for i, item := range v.items {
		if item.kind != scalar {
			return fmt.Errorf("found %s in element %d, but expected a single value%s", item.kind, i+1, quotesHint(item.kind))
		}
		items[i] = item.text
	}
	*target = items
	return nil
}

func storeMap(target *map[string]string, v value) error {
	if v.kind != mapping {
		return fmt.Errorf("found %s, but expected a map, such as {name: value}", v.kind)
	}
	pairs := make(map[string]string, len(v.fields))
	for _, f := range v.fields {
		if f.kind != scalar {
			return fmt.Errorf("found %s in entry %s, but expected a single value%s", f.kind, f.name, quotesHint(f.kind))
		}
		pairs[f.name] = f.text
	}
	*target = pairs
	return nil
}

// quotesHint returns the remedy for a string that was parsed as a list or a map.
func quotesHint(k kind) string {
	switch k {
	case list:
		return `; put quotes around a value that starts with [, as in "[::1]"`
	case mapping:
		return "; put quotes around a value that starts with { or contains a colon"
	default:
		return ""
	}
}

// nearestName returns the element of names that is most similar to the given name, or "" if no
// element is similar enough.
func nearestName(name string, names []string) string {
	best := ""
	bestDistance := 3
	for _, candidate := range names {
		if d := editDistance(strings.ToLower(name), candidate); d < bestDistance && d < len(candidate) {
			best = candidate
			bestDistance = d
		}
	}
	return best
}

// editDistance returns the Levenshtein distance between a and b.
func editDistance(a, b string) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		diagonal := row[0]
		row[0] = i + 1
		for j := range len(b) {
			cost := 1
			if a[i] == b[j] {
				cost = 0
			}
			diagonal, row[j+1] = row[j+1], min(row[j+1]+1, row[j]+1, diagonal+cost)
		}
	}
	return row[len(b)]
}
