package conf

import (
	"cmp"
	"regexp"
	"strings"
)

// This file adds the commit module to the user's shared_preload_libraries. That is needed only if a
// service starts the server, because the controller otherwise uses the command line.

const preloadParameter = "shared_preload_libraries"

// addedModule matches the entry that WithModule appends. Unlike a user's entry, it is a quoted path.
var addedModule = regexp.MustCompile(`,?"[^"]*/pghad_hold(\.so)?"$`)

// WithModule returns a list of libraries that ends with module, which is a quoted path or "" for none.
// It replaces the module of an earlier call.
func WithModule(libraries, module string) string {
	libraries = addedModule.ReplaceAllString(libraries, "")
	switch {
	case module == "", strings.Contains(libraries, "pghad_hold"): // A second build would fail to define its parameter.
		return libraries
	case strings.TrimSpace(libraries) == "":
		return module
	default:
		return libraries + "," + module
	}
}

// Preload returns the shared_preload_libraries of the managed settings, or "" if they leave it to the
// user.
func (c *Files) Preload(s State) string {
	if s.Module == "" {
		return ""
	}
	user, err := ReadExpanded(cmp.Or(s.ServiceFile, c.dataPath(MainFile)))
	if err != nil { // The user's libraries matter more, and PostgreSQL reports the unreadable file.
		return ""
	}
	return WithModule(c.wanted(preloadParameter, user.Text), s.Module)
}

// withAlteredPreload returns postgresql.auto.conf with the module in a list of libraries from ALTER
// SYSTEM, which overrides the managed settings.
func withAlteredPreload(auto, module string) string {
	var b strings.Builder
	for line := range strings.Lines(auto) {
		name, value := SplitSetting(line)
		if name == preloadParameter && WithModule(value, module) != value {
			line = Setting{name, WithModule(value, module)}.String()
		}
		b.WriteString(line)
	}
	return b.String()
}
