package redact

import (
	"cmp"
	"encoding/json"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// A Filter removes known values from text that pghad did not compose, such as the error message of a
// user's command. The zero value removes nothing.
type Filter struct{ secrets []string }

// Add adds secrets in each form in which a log, a URL or a record would have them.
func (f *Filter) Add(secrets ...string) {
	for _, secret := range secrets {
		if secret == "" {
			continue
		}
		escaped := strconv.Quote(secret)
		encoded, _ := json.Marshal(secret) // a string is always encodable
		f.secrets = append(f.secrets,
			secret,
			url.QueryEscape(secret),
			strings.ReplaceAll(secret, "'", "''"),
			escaped[1:len(escaped)-1],
			string(encoded[1:len(encoded)-1]),
		)
	}
	slices.SortFunc(f.secrets, func(a, b string) int { return cmp.Compare(len(b), len(a)) }) // One may contain another.
}

// minPart is the length from which AddParts removes a part. Shorter ones also occur by chance.
const minPart = 6

var (
	// substituted matches what looks different in a program's output: the placeholders, and the
	// characters that a shell interprets.
	substituted = regexp.MustCompile("%[a-z%]|\\{\\w+\\}|[\"'`\\\\\n;&|<>()]")
	// ordinary matches the words, options and paths without which a message would be unreadable.
	ordinary = regexp.MustCompile(`^((-*[a-z][a-z_.-]*|[A-Z][a-z]+)[,:]?|[A-Z]+:|(/[a-z]+|pg_wal)/[\w./-]*)$`)
)

// AddParts adds the parts of commands or other values that may have a credential anywhere in them.
func (f *Filter) AddParts(texts ...string) {
	var parts []string
	for _, text := range texts {
		for _, fragment := range substituted.Split(text, -1) {
			for word := range strings.FieldsSeq(fragment) {
				_, value, _ := strings.Cut(word, "=")
				parts = append(parts, word, value)
			}
		}
	}
	f.Add(slices.DeleteFunc(parts, func(part string) bool { return len(part) < minPart || ordinary.MatchString(part) })...)
}

// Apply returns the text without the filter's values.
func (f *Filter) Apply(text string) string {
	for _, secret := range f.secrets {
		text = strings.ReplaceAll(text, secret, Mark)
	}
	return text
}

// Output returns the output of a user's command without the parts of the command that it repeats.
func Output(output string, command ...string) string {
	var filter Filter
	if len(command) > 0 && program.MatchString(command[0]) {
		command = command[1:]
	}
	filter.AddParts(command...)
	return filter.Apply(output)
}
