package conf

import (
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// ManagedFile holds the settings that the controller manages. The user's postgresql.conf includes
// it on its last line.
const ManagedFile = "pghad.conf"

// IncludeLine is the last line of postgresql.conf. If the included file is missing, the server
// refuses to start, which is safer than starting as a primary with another program's configuration.
// Existing files are searched for this exact text, so it must not change.
const IncludeLine = "include '" + ManagedFile + "' # by pghad: this stays the last line, so that nothing below it wins"

var includesManaged = regexp.MustCompile(`(?i)^\s*include(_if_exists)?\s*=?\s*'` + regexp.QuoteMeta(ManagedFile) + `'`)

// withInclude returns a configuration that ends with IncludeLine.
func withInclude(text string) string { return WithoutInclude(text) + IncludeLine + "\n" }

// WithoutInclude returns a configuration without any line that includes ManagedFile.
func WithoutInclude(text string) string {
	var b strings.Builder
	for line := range strings.Lines(text) {
		if !includesManaged.MatchString(line) {
			b.WriteString(line)
		}
	}
	kept := b.String()
	if kept != "" && !strings.HasSuffix(kept, "\n") {
		kept += "\n"
	}
	return kept
}

// userChoices returns the parameters for which the user's file has an acceptable value, so that the
// controller does not write its own default. A numeric limit is acceptable only if it is at least
// the controller's default, because the data may have been created with that default and a standby
// does not start with a lower value. Included files are not examined, so the controller's defaults
// override their values.
func userChoices(text string) map[string]bool {
	chosen := make(map[string]bool)
	for line := range strings.Lines(text) {
		name, value := SplitSetting(line)
		if hasPlainDefault(name) {
			chosen[name] = true
		}
		switch name {
		case "synchronous_commit", "wal_level":
			chosen[name] = boundedParameters[name].check(value) == ""
		case "max_wal_senders", "max_replication_slots":
			least, _ := strconv.Atoi(boundedParameters[name].defaultValue)
			chosen[name] = atLeast(least)(value) == ""
		}
	}
	return chosen
}

// hasPlainDefault reports whether the controller has a default for a parameter, but accepts any value
// from the user.
func hasPlainDefault(name string) bool {
	if _, found := defaultParameters[name]; found {
		return true
	}
	return name == syncMethod || name == slotLimit || slices.Contains(logicalParameters, name)
}

// initdbValues are values that initdb writes into postgresql.conf, so they are not the user's choice.
var initdbValues = map[string]string{"shared_buffers": "128MB", "max_wal_size": "1GB"}

// defaults returns the entries of Config.Defaults that the user has not set in another way.
func (c *Files) defaults() map[string]string {
	if len(c.Defaults) == 0 {
		return nil
	}
	user, _ := ReadExpanded(c.dataPath(MainFile)) // The server reports an unreadable file.
	own := SettingsIn(user.Text)
	defaults := maps.Clone(c.Defaults)
	maps.DeleteFunc(defaults, func(name, _ string) bool {
		return c.userSets(name) || own[name] != "" && own[name] != initdbValues[name]
	})
	return defaults
}
