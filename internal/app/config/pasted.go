package config

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/pghad/pghad/internal/redact"
)

// This file finds the mistakes that come from pasting text out of a web page, a chat or
// postgresql.conf. A finding never causes a configuration to be rejected. It is a warning about a
// valid configuration, or it explains an error that was found elsewhere.

// Warnings reports the values that contain an invisible or typographic character. A shell and
// PostgreSQL do not treat such a character like the space, quote or hyphen that it resembles.
func (c *Config) Warnings() []Problem {
	var warnings []Problem
	for _, key := range Keys() {
		if _, isSet := c.origins[key.Name]; !isSet {
			continue
		}
		if sentence := describeValue(key.field(c)); sentence != "" {
			warnings = append(warnings, c.Remark(key.Name, sentence))
		}
	}
	return warnings
}

// describeValue describes the first confusable character in a field of Config, or returns "".
func describeValue(field any) string {
	switch v := field.(type) {
	case *Secret:
		if strings.ContainsFunc(v.Reveal(), isConfusable) {
			return "contains " + concealedCharacter
		}
	case *string:
		if character := describeFirst(*v); character != "" {
			return "contains " + character
		}
	case *[]string:
		for i, item := range *v {
			if character := describeFirst(item); character != "" {
				return fmt.Sprintf("element %d contains %s", i+1, character)
			}
		}
	case *map[string]string:
		for _, name := range slices.Sorted(maps.Keys(*v)) {
			if character := describeFirst(name + (*v)[name]); character != "" {
				return fmt.Sprintf("entry %q contains %s", name, character)
			}
		}
	}
	return ""
}

// concealedCharacter is the description of a character that may be part of a password.
const concealedCharacter = "an invisible or typographic character; retype the password unless that is intended"

// describeFirst names the first confusable character in text and its remedy, or returns "".
func describeFirst(text string) string {
	for _, r := range text {
		if description := describeCharacter(r); description != "" {
			return description
		}
	}
	return ""
}

func isConfusable(r rune) bool { return describeCharacter(r) != "" }

// describeCharacter names a character that is invisible or resembles ASCII punctuation, and its
// remedy. It returns "" for any other character, including the letters of all scripts.
func describeCharacter(r rune) string {
	const firstFullwidth, lastFullwidth = '\uff01', '\uff5e'
	switch {
	case r >= ' ' && r <= '~', r == '\t', r == '\n', r == '\r':
		return ""
	case r == '\u00a0':
		return "a non-breaking space (U+00A0); replace it with a normal space"
	case unicode.Is(unicode.Zs, r):
		return fmt.Sprintf("a typographic space (%U); replace it with a normal space", r)
	case unicode.In(r, unicode.Z, unicode.Cc, unicode.Cf, unicode.Variation_Selector, unicode.Other_Default_Ignorable_Code_Point):
		return fmt.Sprintf("an invisible character (%U); remove it", r)
	case unicode.Is(unicode.Quotation_Mark, r), strings.ContainsRune("´′″", r):
		// In pg_hba.conf, single quotes would become part of the name, and the rule would never match.
		return fmt.Sprintf(`the typographic quote %c (%[1]U); replace it with " or ', but only with " in an access rule`, r)
	case unicode.Is(unicode.Dash, r):
		return fmt.Sprintf("the typographic dash %c (%[1]U); replace it with - or --", r)
	case r == '…', r >= firstFullwidth && r <= lastFullwidth:
		return fmt.Sprintf("the typographic character %c (%[1]U); retype it in ASCII", r)
	case r == utf8.RuneError:
		return "a character that was not saved as UTF-8; retype it, and save the file as UTF-8"
	}
	return ""
}

// maxCauses limits the result of LikelyCauses.
const maxCauses = 5

var (
	yamlComment = regexp.MustCompile(`(^|[ \t])#.*`)
	// valuePrefix matches the indentation, dashes and key that precede the value on a line.
	valuePrefix = regexp.MustCompile(`^[ \t]*(- +)*([\w."'-]+:([ \t]+|$))?`)
	assignment  = regexp.MustCompile(`^([A-Za-z_][\w.]*)[ \t]*=[ \t]*(.*)`)
	simpleValue = regexp.MustCompile(`^([\w.-]+|'[\w.-]+')$`)
	// unspacedEntry matches an entry that lacks the space after its colon.
	unspacedEntry = regexp.MustCompile(`^ *[A-Za-z_][\w.]*:[^\s/]`)
	// shellText matches the start of a prompt, a command or the delimiter of a here-document.
	shellText = regexp.MustCompile(`^[\w$]`)
	// passwordKey matches the text that precedes a character of a password.
	passwordKey = regexp.MustCompile(`(?i)password["']?(: | *=)`)
)

// LikelyCauses returns the probable reasons why a YAML document was rejected: confusable characters,
// lines in the syntax of postgresql.conf or of a shell, and characters that YAML reserves. Each
// reason is reported only for its first line. A valid document can have such findings too, so they
// are only hints. The name of the file may be empty.
func LikelyCauses(name string, data []byte) []Problem {
	if slices.Contains(data, 0) {
		return nil // The file is UTF-16, or is not text.
	}
	text := lineEndings.Replace(strings.TrimPrefix(string(data), "\ufeff"))
	var causes []Problem
	valueIndent := len(text) // Lines with a deeper indentation continue the previous value.
	for i, line := range strings.Split(text, "\n") {
		content := strings.TrimRight(yamlComment.ReplaceAllString(line, ""), " \t")
		indent := len(content) - len(strings.TrimLeft(content, " "))
		offset, sentence := findCharacter(line, content)
		if content != "" && indent <= valueIndent {
			prefix := valuePrefix.FindString(content)
			valueIndent = len(text)
			if strings.TrimSpace(prefix) != "" && prefix != content {
				valueIndent = indent
			}
			if mistake := describeSyntax(prefix, content[len(prefix):]); mistake != "" {
				offset = len(prefix)
				sentence = mistake
			}
			if sentence == "" && strings.TrimSpace(prefix) == "" {
				offset = indent
				sentence = describeKeyless(content)
			}
		}
		isRepeated := slices.ContainsFunc(causes, func(p Problem) bool { return p.Sentence == sentence })
		if sentence == "" || isRepeated {
			continue
		}
		column := utf8.RuneCountInString(line[:offset]) + 1
		where := origin{file: name, line: i + 1, column: column}.String()
		if name == "" {
			where = fmt.Sprintf("line %d, column %d", i+1, column)
		}
		causes = append(causes, Problem{Where: where, Sentence: sentence})
		if len(causes) == maxCauses {
			break
		}
	}
	return causes
}

// findCharacter returns the offset and description of the first confusable character in a line. The
// content is the line without its comment, in which only the characters that YAML refuses matter.
func findCharacter(line, content string) (offset int, sentence string) {
	for i, r := range line {
		isRefused := unicode.IsControl(r) || r == utf8.RuneError
		switch {
		case !isConfusable(r), i >= len(content) && !isRefused:
		case passwordKey.MatchString(line[:i]):
			return i, "found " + concealedCharacter
		default:
			return i, "found " + describeCharacter(r)
		}
	}
	return 0, ""
}

// describeSyntax describes a line that is not YAML, or returns "". The prefix is the match of
// valuePrefix, and rest is the remainder of the line.
func describeSyntax(prefix, rest string) string {
	hasKeyOrDash := strings.TrimSpace(prefix) != ""
	if parts := assignment.FindStringSubmatch(rest); parts != nil && !hasKeyOrDash {
		name := parts[1]
		shown := parts[2]
		if !simpleValue.MatchString(shown) || redact.Parameter(name, strings.Trim(shown, "'")) == redact.Mark {
			shown = "VALUE"
		}
		return fmt.Sprintf("found an equals sign, but YAML requires a colon; write %s: %s", name, shown)
	}
	isDirective := prefix == "" && strings.HasPrefix(rest, "%YAML")
	isReserved := rest == "*" || strings.IndexAny(rest, "`@%") == 0
	switch {
	case !hasKeyOrDash && (strings.HasPrefix(rest, "```") || strings.HasPrefix(rest, "~~~")):
		return "found a Markdown code fence (" + rest[:3] + "); remove the opening and the closing fence"
	case !isReserved || isDirective:
		return ""
	case passwordKey.MatchString(prefix):
		return "found a character that cannot start a YAML value; put the password in quotes"
	}
	return fmt.Sprintf("found the character %c, which cannot start a YAML value; put the value in quotes", rest[0])
}

// describeKeyless describes a line in which YAML finds no key, or returns "". It does not quote the
// line, which can contain a password.
func describeKeyless(line string) string {
	switch {
	case unspacedEntry.MatchString(line):
		return "found no space after the colon; write KEY: VALUE"
	case shellText.MatchString(line):
		return "found a line that is not KEY: VALUE; remove any prompt, command or EOF that was copied from a shell"
	}
	return ""
}
