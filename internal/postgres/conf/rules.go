package conf

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// Rule holds the fields of a line of pg_hba.conf or pg_ident.conf.
type Rule []Field

// Field is one token, or a comma-separated list of tokens. It is never empty.
type Field []Token

// Token is a word in a rule.
type Token struct {
	Text  string // as written, with its quotes
	Value string // as PostgreSQL reads it
}

// String returns the rule as a line, without alignment and comments.
func (r Rule) String() string {
	fields := make([]string, len(r))
	for i, field := range r {
		fields[i] = field.String()
	}
	line := strings.Join(fields, " ")
	if strings.HasSuffix(line, `\`) {
		line += `""` // A final backslash would join the next line to this one.
	}
	return line
}

// String returns the field with its quotes.
func (f Field) String() string { return f.join(func(t Token) string { return t.Text }) }

// Value returns the field without its quotes.
func (f Field) Value() string { return f.join(func(t Token) string { return t.Value }) }

func (f Field) join(spell func(Token) string) string {
	words := make([]string, len(f))
	for i, token := range f {
		words[i] = spell(token)
	}
	return strings.Join(words, ",")
}

// Contains reports whether one of the field's tokens has the given value.
func (f Field) Contains(value string) bool {
	return slices.ContainsFunc(f, func(t Token) bool { return t.Value == value })
}

// HasKeyword reports whether the field contains a keyword such as all. In quotes, that word is an
// ordinary name.
func (f Field) HasKeyword(keyword string) bool {
	return slices.ContainsFunc(f, func(t Token) bool { return t.Value == keyword && !t.Quoted() })
}

// MayCover reports whether a field of users may cover a role, by its name or through the keyword all,
// a group (+), a file (@) or a regular expression (/).
func (f Field) MayCover(role string) bool {
	return f.Contains(role) || f.HasKeyword("all") || slices.ContainsFunc(f, func(t Token) bool {
		return strings.ContainsAny(t.Text[:1], "+@") || strings.HasPrefix(t.Value, "/")
	})
}

// Quoted reports whether the token starts with a quote, which removes its special meaning.
func (t Token) Quoted() bool { return strings.HasPrefix(t.Text, `"`) }

// File returns the name of the file that a token of the form @file refers to.
func (t Token) File() (name string, found bool) {
	name, found = strings.CutPrefix(t.Value, "@")
	if !found || name == "" || t.Quoted() {
		return "", false
	}
	return name, true
}

// includeDirectives are available in rule files since PostgreSQL 16.
var includeDirectives = []string{"include", "include_if_exists", "include_dir"}

// IsInclude reports whether the rule is a directive that includes the file or directory that its
// second field names.
func (r Rule) IsInclude() bool {
	return len(r) == 2 && slices.Contains(includeDirectives, r[0].Value())
}

// SplitRules returns the rules in the text of a file. A backslash at the end of a line continues
// the rule on the next line.
func SplitRules(text string) []Rule {
	var rules []Rule
	text += "\n" // PostgreSQL also removes the backslash from a last line without a line break.
	text = strings.NewReplacer("\\\r\n", "", "\\\n", "").Replace(text)
	for line := range strings.SplitSeq(text, "\n") {
		if rule := SplitRule(strings.TrimRight(line, "\r")); len(rule) > 0 {
			rules = append(rules, rule)
		}
	}
	return rules
}

// tokenSeparators end a token, unless they are in quotes.
const tokenSeparators = " \t\r,"

// SplitRule splits a line into fields, following next_token in PostgreSQL's hba.c. Only a comma
// that directly follows a token continues a list. Any other comma counts as white space.
func SplitRule(line string) Rule {
	var rule Rule
	inList := false
	for {
		line = strings.TrimLeft(line, tokenSeparators)
		if line == "" || line[0] == '#' {
			return rule
		}
		if !inList {
			rule = append(rule, nil)
		}
		token := firstToken(line)
		line = line[len(token.Text):]
		// The end of the line closes a quote, but the token may be copied into the middle of a rule.
		if strings.Count(token.Text, `"`)%2 == 1 {
			token.Text += `"`
		}
		last := len(rule) - 1
		rule[last] = append(rule[last], token)
		inList = strings.HasPrefix(line, ",")
	}
}

// firstToken reads up to a separator or a comment. A missing closing quote is not an error.
func firstToken(text string) Token {
	var value strings.Builder
	inQuotes := false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case inQuotes && strings.HasPrefix(text[i:], `""`):
			value.WriteByte('"')
			i++
		case c == '"':
			inQuotes = !inQuotes
		case !inQuotes && strings.IndexByte(tokenSeparators+"#", c) >= 0:
			return Token{Text: text[:i], Value: value.String()}
		default:
			value.WriteByte(c)
		}
	}
	return Token{Text: text, Value: value.String()}
}

// ReadRules returns the rules in a file, with all references to other files expanded. If some of
// those files cannot be read, it returns the remaining rules together with the errors.
func ReadRules(path string) ([]Rule, error) {
	var reader ruleReader
	rules := reader.read(path, 0)
	return rules, errors.Join(reader.errs...)
}

// ruleReader collects the errors of ReadRules.
type ruleReader struct{ errs []error }

func (r *ruleReader) read(path string, depth int) []Rule {
	text, err := os.ReadFile(path) //nolint:gosec // the server's own file
	if err == nil && depth > maxIncludes {
		err = errors.New(path + " includes itself")
	}
	if err != nil {
		r.errs = append(r.errs, err)
		return nil
	}
	return r.expandAll(SplitRules(string(text)), filepath.Dir(path), depth)
}

// expandAll expands the references to other files in the rules of a file in dir.
func (r *ruleReader) expandAll(written []Rule, dir string, depth int) (rules []Rule) {
	for _, rule := range written {
		if !rule.IsInclude() {
			if expanded := r.expand(rule, dir, depth); len(expanded) > 0 {
				rules = append(rules, expanded)
			}
			continue
		}
		for _, file := range r.included(rule[0].Value(), resolve(dir, rule[1].Value())) {
			rules = append(rules, r.read(file, depth+1)...)
		}
	}
	return rules
}

// included returns the files that an include directive reads.
func (r *ruleReader) included(directive, path string) []string {
	switch directive {
	case "include_dir":
		files, err := filesToInclude(path)
		r.errs = append(r.errs, err)
		return files
	case "include_if_exists":
		if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
			return nil
		}
	}
	return []string{path}
}

// expand replaces each token of the form @file with all the tokens in that file.
func (r *ruleReader) expand(rule Rule, dir string, depth int) (expanded Rule) {
	for _, field := range rule {
		var tokens Field
		for _, token := range field {
			name, isFile := token.File()
			if !isFile {
				tokens = append(tokens, token)
				continue
			}
			for _, line := range r.read(resolve(dir, name), depth+1) {
				tokens = append(tokens, slices.Concat(line...)...)
			}
		}
		if len(tokens) > 0 {
			expanded = append(expanded, tokens)
		}
	}
	return expanded
}
