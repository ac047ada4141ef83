package conf

import (
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// Effective returns the value that each parameter has on a server with the given sources of
// settings, in order of increasing precedence. PostgreSQL's order is the defaults, the
// configuration files, ALTER SYSTEM, and the command line.
func Effective(sources ...map[string]string) map[string]string {
	effective := map[string]string{}
	for _, source := range sources {
		maps.Copy(effective, source)
	}
	return effective
}

// KeepParameters returns the entries of current that must be added to the configured parameters, so
// that the server keeps those values when a controller takes it over. A takeover loses the command
// line, and the controller's defaults override included files.
//
// The preview function returns the settings in effect after a takeover with the given parameters.
func KeepParameters(current, configured map[string]string, preview func(parameters map[string]string) map[string]string) map[string]string {
	kept := map[string]string{}
	after := preview(configured)
	for _, name := range slices.Sorted(maps.Keys(current)) {
		value := current[name]
		if SameValue(after[name], value) || hasParameter(configured, name) {
			continue
		}
		if slices.Contains(locationParameters, name) || checkParameter(name, value) != nil {
			continue // The controller does not accept the value.
		}
		// The controller accepts some values that it then overrides.
		withValue := preview(Effective(configured, kept, map[string]string{name: value}))
		if SameValue(withValue[name], value) {
			kept[name] = value
		}
	}
	return kept
}

// hasParameter reports whether a parameter is set. Names are not case-sensitive.
func hasParameter(parameters map[string]string, name string) bool {
	for key := range parameters {
		if strings.EqualFold(key, name) {
			return true
		}
	}
	return false
}

// SameValue reports whether two values of a parameter are equal, apart from the spelling of a
// Boolean, a number or a path.
func SameValue(a, b string) bool {
	bothIn := func(spellings ...string) bool {
		return slices.Contains(spellings, strings.ToLower(a)) && slices.Contains(spellings, strings.ToLower(b))
	}
	switch {
	case a == b, bothIn("on", "true", "yes", "1"), bothIn("off", "false", "no", "0"):
		return true
	case filepath.IsAbs(a):
		return filepath.Clean(a) == filepath.Clean(b)
	}
	numberA, errA := strconv.ParseFloat(a, 64)
	numberB, errB := strconv.ParseFloat(b, 64)
	return errA == nil && errB == nil && numberA == numberB
}
