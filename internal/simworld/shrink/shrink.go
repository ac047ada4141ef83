// Package shrink reduces a list to the elements needed to reproduce a failure.
package shrink

import "slices"

// Drop implements ddmin. It tries to drop halves, then quarters and so on, and then single elements
// until none can be dropped. now returns the current list. still reports whether the failure
// persists with only the elements in left.
func Drop[T any](now func() []T, still func(left []T) bool) {
	for size := max(len(now())/2, 1); ; {
		dropped := false
		for from := 0; from < len(now()); {
			if still(slices.Delete(slices.Clone(now()), from, min(from+size, len(now())))) {
				dropped = true
			} else {
				from += size
			}
		}
		switch {
		case size > 1:
			size /= 2
		case !dropped:
			return
		}
	}
}
