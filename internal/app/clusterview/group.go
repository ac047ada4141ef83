package clusterview

import (
	"fmt"
	"maps"
	"slices"

	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/pg"
)

// mostOfAKind is the number of similar lines that the text output shows. It leaves room for a line about
// each node, and keeps hundreds of slots from hiding everything else.
const mostOfAKind = 7

// abridge returns the first items of each kind, and counts the others by their kind.
func abridge[T any, K comparable](items []T, kind func(T) K) (shown []T, omitted map[K]int) {
	seen := map[K]int{}
	omitted = map[K]int{}
	for _, item := range items {
		k := kind(item)
		seen[k]++
		if seen[k] > mostOfAKind {
			omitted[k]++
		} else {
			shown = append(shown, item)
		}
	}
	return shown, omitted
}

// grouped abridges the warnings that have the same code, and adds one that counts the others.
func grouped(warnings []pg.Warning) []pg.Warning {
	shown, omitted := abridge(warnings, func(w pg.Warning) string { return w.Code })
	for _, code := range slices.Sorted(maps.Keys(omitted)) {
		shown = append(shown, pg.Warning{Code: code, Text: fmt.Sprintf("%d more like those above; -o json lists them all", omitted[code])})
	}
	return shown
}

// groupedSlots abridges the slots that would survive a failover, and those that would not. The second
// result describes the others, or is "".
func groupedSlots(slots []clusterstate.LogicalSlot) (shown []clusterstate.LogicalSlot, others string) {
	shown, omitted := abridge(slots, func(s clusterstate.LogicalSlot) bool { return s.Survives })
	if len(omitted) == 0 {
		return shown, ""
	}
	return shown, fmt.Sprintf("%d more, of which %d would not survive a failover; -o json lists them all", len(slots)-len(shown), omitted[false])
}
