package clusterconfig

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/stored"
)

// Difference is a setting that two records disagree on. The JSON format is stable.
type Difference struct {
	Key string `json:"key"` // a key or a map entry, such as postgres.parameters.NAME
	// Before and After are null if the key is not set. They are redacted, so they can be equal.
	Before json.RawMessage `json:"before"`
	After  json.RawMessage `json:"after"`
	// RestartsAgent is true if the change takes effect only when pghad restarts.
	RestartsAgent bool `json:"needs_agent_restart"`
}

// compare returns the differences between two records, and the lines that show them.
func compare(before, after *config.Record) (differences []Difference, lines []string) {
	differences = []Difference{}
	old, oldSafe := before.Values(), before.Redacted().Values()
	wanted, wantedSafe := after.Values(), after.Redacted().Values()
	for _, change := range config.Changes(before, after) {
		key := change.Key
		d := Difference{Key: key, Before: lookUp(oldSafe, key), After: lookUp(wantedSafe, key), RestartsAgent: !change.Live}
		differences = append(differences, d)
		removed, added := diffLists(items(old[key]), items(wanted[key]))
		for _, i := range removed {
			lines = append(lines, fmt.Sprintf("- %s[%d]: %s", key, i+1, items(d.Before)[i]))
		}
		for _, i := range added {
			lines = append(lines, fmt.Sprintf("+ %s[%d]: %s", key, i+1, items(d.After)[i]))
		}
		if len(removed)+len(added) > 0 {
			continue
		}
		if change.Before != "" {
			lines = append(lines, "- "+key+": "+change.Before)
		}
		if change.After != "" {
			lines = append(lines, "+ "+key+": "+change.After)
		}
	}
	return differences, lines
}

// lookUp returns the value of a key or of a map entry, or nil.
func lookUp(values map[string]json.RawMessage, name string) json.RawMessage {
	for key, value := range values {
		var entries map[string]string
		if entry, inside := strings.CutPrefix(name, key+"."); inside && json.Unmarshal(value, &entries) == nil {
			if text, isSet := entries[entry]; isSet {
				return stored.Encode(text)
			}
		}
	}
	return values[name]
}

// items returns the elements of a list, or nil for another value.
func items(value json.RawMessage) []string {
	var list []string
	_ = json.Unmarshal(value, &list) // It fails for another value.
	return list
}

// diffLists returns the indexes of the elements that leave the first list, and of those that enter the
// second. An element that moves appears in both, because the order of access rules matters.
func diffLists(before, after []string) (removed, added []int) {
	next := 0 // the first element of after that has not been matched or added
	for i, item := range before {
		distance := slices.Index(after[next:], item)
		// If the following element comes sooner, this one has moved down, and the others have stayed.
		overtaken := distance > 0 && i+1 < len(before) && slices.Contains(after[next:next+distance], before[i+1])
		if distance < 0 || overtaken {
			removed = append(removed, i)
			continue
		}
		for range distance {
			added = append(added, next)
			next++
		}
		next++
	}
	for ; next < len(after); next++ {
		added = append(added, next)
	}
	return removed, added
}
