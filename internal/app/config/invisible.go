package config

import (
	"fmt"
	"strings"
	"unicode"

	"github.com/pghad/pghad/internal/input"
)

// Warnings reports the values that contain an invisible or typographic character. A shell and
// PostgreSQL do not treat such a character like the space, quote or hyphen that it resembles.
func (c *Config) Warnings() []Problem {
	var warnings []Problem
	for _, key := range Keys() {
		var text string
		switch v := key.field(c).(type) {
		case *Secret:
			text = v.Reveal()
		case *string:
			text = *v
		case *[]string, *map[string]string:
			text = fmt.Sprint(v)
		}
		r, found := findInvisible(text)
		if _, isSet := c.origins[key.Name]; !isSet || !found {
			continue
		}
		sentence := fmt.Sprintf("contains the invisible or typographic character %U; remove it, or retype it in ASCII", r)
		switch {
		case key.Secret():
			sentence = "contains an invisible or typographic character; retype the password unless that is intended"
		case key.Name == "postgres.hba": // Single quotes would become part of a name, which would never match.
			sentence += `, and quote names only with "`
		}
		warnings = append(warnings, c.Remark(key.Name, sentence))
	}
	return warnings
}

// invisibleLineHint returns a suffix for a syntax error, whose cause the reader might not see.
func invisibleLineHint(data []byte) string {
	for i, line := range strings.Split(input.Text(data), "\n") {
		if _, found := findInvisible(line); found {
			return fmt.Sprintf("; line %d contains an invisible or typographic character", i+1)
		}
	}
	return ""
}

// findInvisible returns the first character that is invisible or resembles ASCII punctuation.
func findInvisible(text string) (rune, bool) {
	for _, r := range text {
		isOrdinary := r >= ' ' && r <= '~' || r == '\t' || r == '\n' || r == '\r'
		isInvisible := unicode.In(r, unicode.Z, unicode.Cc, unicode.Cf, unicode.Variation_Selector, unicode.Other_Default_Ignorable_Code_Point)
		if !isOrdinary && (isInvisible || unicode.In(r, unicode.Quotation_Mark, unicode.Dash)) {
			return r, true
		}
	}
	return 0, false
}
