package pg

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// SyncMethod determines how synchronous standbys are chosen from the names in a SyncSetting.
type SyncMethod string

const (
	// SyncAny is quorum-based replication: commits wait for any K of Names.
	SyncAny SyncMethod = "ANY"
	// SyncFirst is priority-based replication: commits wait for the first K of Names that are
	// connected.
	SyncFirst SyncMethod = "FIRST"
)

// SyncSetting is a value of synchronous_standby_names. The zero value is the empty setting, with
// which commits do not wait for any standby. (PostgreSQL does not accept ANY 0.)
type SyncSetting struct {
	Method SyncMethod
	K      int
	Names  []string // application names; compared case-insensitively, as in PostgreSQL
}

// Empty reports whether the setting is empty, so that commits do not wait for any standby.
func (s SyncSetting) Empty() bool { return s.K == 0 || len(s.Names) == 0 }

// Has reports whether name is listed.
func (s SyncSetting) Has(name string) bool {
	return slices.ContainsFunc(s.Names, func(n string) bool { return strings.EqualFold(n, name) })
}

// Equal reports whether two settings are equivalent. The order of names matters only for FIRST.
func (s SyncSetting) Equal(t SyncSetting) bool {
	if s.Empty() || t.Empty() {
		return s.Empty() && t.Empty()
	}
	if s.Method != t.Method || s.K != t.K || len(s.Names) != len(t.Names) {
		return false
	}
	if s.Method == SyncFirst {
		return slices.EqualFunc(s.Names, t.Names, strings.EqualFold)
	}
	return !slices.ContainsFunc(s.Names, func(n string) bool { return !t.Has(n) })
}

// String returns the setting in PostgreSQL's syntax, with all names quoted.
func (s SyncSetting) String() string {
	if s.Empty() {
		return ""
	}
	quoted := make([]string, len(s.Names))
	for i, name := range s.Names {
		quoted[i] = `"` + strings.ReplaceAll(name, `"`, `""`) + `"`
	}
	return fmt.Sprintf("%s %d (%s)", s.Method, s.K, strings.Join(quoted, ", "))
}

// ParseSyncSetting parses a value of synchronous_standby_names in any form that PostgreSQL 13 to 18
// accepts: "", "a, b" (equivalent to FIRST 1), "2 (a, b)", "FIRST 2 (a, b)" or "ANY 2 (a, b)". The
// name "*" is not expanded.
func ParseSyncSetting(text string) (SyncSetting, error) {
	tokens, err := syncTokens(text)
	if err != nil {
		return SyncSetting{}, fmt.Errorf("invalid synchronous_standby_names %q: %w", text, err)
	}
	if len(tokens) == 0 {
		return SyncSetting{}, nil
	}
	setting := SyncSetting{Method: SyncFirst, K: 1}
	rest := tokens
	bare := func(i int, word string) bool {
		return i < len(rest) && !rest[i].quoted && strings.EqualFold(rest[i].text, word)
	}
	// A leading ANY or FIRST is a keyword only if a count follows, because a standby may be named
	// "any".
	startsWithMethod := bare(0, "any") || bare(0, "first")
	countFollows := len(rest) > 2 && rest[1].isCount() && bare(2, "(")
	if startsWithMethod && countFollows {
		if bare(0, "any") {
			setting.Method = SyncAny
		}
		rest = rest[1:]
	}
	if rest[0].isCount() && bare(1, "(") {
		if setting.K, err = strconv.Atoi(rest[0].text); err != nil || setting.K < 1 {
			return SyncSetting{}, fmt.Errorf("invalid synchronous_standby_names %q: the number of standbys must be at least 1", text)
		}
		if !bare(len(rest)-1, ")") {
			return SyncSetting{}, fmt.Errorf("invalid synchronous_standby_names %q: missing closing parenthesis", text)
		}
		rest = rest[2 : len(rest)-1]
	}
	for i, token := range rest {
		isComma := !token.quoted && token.text == ","
		isParenthesis := !token.quoted && strings.ContainsAny(token.text, "()")
		expectComma := i%2 == 1
		if isComma != expectComma || isParenthesis {
			return SyncSetting{}, fmt.Errorf("invalid synchronous_standby_names %q: expected a comma-separated list of names", text)
		}
		if i%2 == 0 {
			setting.Names = append(setting.Names, token.text)
		}
	}
	if len(rest)%2 == 0 {
		return SyncSetting{}, fmt.Errorf("invalid synchronous_standby_names %q: missing standby name", text)
	}
	return setting, nil
}

type syncToken struct {
	text   string
	quoted bool
}

func (t syncToken) isCount() bool {
	return !t.quoted && t.text != "" && strings.Trim(t.text, "0123456789") == ""
}

// syncTokens splits text into tokens like PostgreSQL's syncrep_scanner.l. A token is a quoted name
// (in which "" stands for a quote), a parenthesis, a comma or an unquoted word.
func syncTokens(text string) ([]syncToken, error) {
	var tokens []syncToken
	for i := 0; i < len(text); {
		switch c := text[i]; {
		case strings.ContainsRune(" \t\n\r\f\v", rune(c)):
			i++
		case c == '(' || c == ')' || c == ',':
			tokens = append(tokens, syncToken{text: string(c)})
			i++
		case c == '"':
			var name strings.Builder
			for i++; ; i++ {
				if i >= len(text) {
					return nil, fmt.Errorf("unterminated quoted name")
				}
				if text[i] == '"' {
					if i+1 == len(text) || text[i+1] != '"' {
						break
					}
					i++
				}
				name.WriteByte(text[i])
			}
			i++
			tokens = append(tokens, syncToken{text: name.String(), quoted: true})
		default:
			end := i
			for end < len(text) && !strings.ContainsRune(" \t\n\r\f\v(),\"", rune(text[end])) {
				end++
			}
			tokens = append(tokens, syncToken{text: text[i:end]})
			i = end
		}
	}
	return tokens, nil
}
