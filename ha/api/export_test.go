package api

import (
	"maps"
	"slices"
	"strings"
)

// Endpoints returns the method and path of each endpoint, sorted.
func (h *Handler) Endpoints() []string {
	var all []string
	for path, r := range h.routes {
		for method := range maps.Keys(r) {
			all = append(all, strings.ToLower(method)+" "+path)
		}
	}
	slices.Sort(all)
	return all
}
