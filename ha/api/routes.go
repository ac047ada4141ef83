package api

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// addCustomRoutes registers HandlerConfig.Routes. It must be called after the built-in routes have
// been registered.
func (h *Handler) addCustomRoutes() error {
	builtIn := maps.Clone(h.routes)
	for _, pattern := range slices.Sorted(maps.Keys(h.cfg.Routes)) {
		method, path, _ := strings.Cut(pattern, " ")
		isMethod := method != "" && method == strings.ToUpper(method)
		isExactPath := strings.HasPrefix(path, "/") && !strings.ContainsAny(path, " {}?")
		switch {
		case !isMethod || !isExactPath:
			return fmt.Errorf(`handler: invalid route %q: must be a method and an exact path, such as "GET /app/status"`, pattern)
		case builtIn[path] != nil:
			return fmt.Errorf("handler: invalid route %q: the REST API already uses that path", pattern)
		case h.cfg.Routes[pattern] == nil:
			return fmt.Errorf("handler: invalid route %q: the handler is nil", pattern)
		}
		h.add(method, path, h.cfg.Routes[pattern].ServeHTTP)
	}
	return nil
}
