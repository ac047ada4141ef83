package config

import (
	"regexp"
	"slices"
	"strings"
)

// fieldName matches the form in which pgctl's messages name a field of pgctl.Config. A bare field
// name is not enough, because a word such as "Database" can be part of the user's text.
var fieldName = regexp.MustCompile(`(^|[\s(])Config\.([A-Z]\w+(?:\.[A-Z]\w+)?)`)

// InKeys replaces each field name such as Config.BinDir in a message with its configuration key.
func InKeys(text string) string {
	return fieldName.ReplaceAllStringFunc(text, func(found string) string {
		before, field, _ := strings.Cut(found, "Config.")
		for _, key := range Keys() {
			if slices.Contains(strings.Fields(key.pgctl), field) {
				return before + key.Name
			}
		}
		return found
	})
}
