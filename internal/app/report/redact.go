package report

import (
	"cmp"
	"encoding/json"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/pghad/pghad/internal/app/config"
)

const redacted = "[redacted]"

// minFragment is the length from which a part of a command is removed. Shorter parts are words such
// as "restore", whose removal would make a log unreadable.
const minFragment = 8

// A Redactor removes secrets from text. The zero value knows only their usual forms.
type Redactor struct{ secrets []string }

// separators matches the parts of a command that look different in a log: placeholders, which are
// substituted, and the characters that are escaped.
var separators = regexp.MustCompile(`%.|\{\w+\}|["'\\\n]`)

// Learn adds the secrets of a configuration. Commands and the parameters of extensions count as
// secrets, because they can contain credentials in any form.
func (r *Redactor) Learn(cfg *config.Config) {
	p := cfg.Postgres
	c := cfg.Callbacks
	r.add(cfg.DCS.Password.Reveal(), cfg.API.Password.Reveal(), p.Replication.Password.Reveal())
	files := []string{cfg.DCS.PasswordFile, cfg.API.PasswordFile, p.Replication.PasswordFile, cfg.Initdb.PasswordFile}
	for _, file := range files {
		secret, _ := config.ReadSecretFile(file) // The node cannot have used an unreadable file either.
		r.add(secret.Reveal())
	}
	texts := slices.Concat([]string{p.Archive.Command, cfg.Backup.RestoreCommand}, cfg.DCS.ACL)
	for _, command := range [][]string{
		cfg.Backup.Command, p.CloneCommand, p.Commands.Start, p.Commands.Stop, p.Commands.Status,
		c.OnStart, c.OnStop, c.OnRestart, c.OnReload, c.OnRoleChange, cfg.Pooler.Open, cfg.Pooler.Close,
	} {
		texts = append(texts, command[min(1, len(command)):]...)
	}
	for name, value := range p.Parameters {
		if strings.Contains(name, ".") || strings.HasSuffix(strings.ToLower(name), "_command") {
			texts = append(texts, value)
		}
	}
	for _, text := range texts {
		for _, fragment := range append(separators.Split(text, -1), text) {
			fragment = strings.TrimSpace(fragment)
			if len(fragment) >= minFragment {
				r.add(fragment)
			}
		}
	}
}

// add adds secrets in each form in which a log, a URL or a record would have them.
func (r *Redactor) add(secrets ...string) {
	for _, secret := range secrets {
		if secret == "" {
			continue
		}
		quoted := strconv.Quote(secret)
		encoded, _ := json.Marshal(secret) // a string is always encodable
		r.secrets = append(r.secrets,
			secret,
			url.QueryEscape(secret),
			strings.ReplaceAll(secret, "'", "''"),
			quoted[1:len(quoted)-1],
			string(encoded[1:len(encoded)-1]),
		)
	}
	slices.SortFunc(r.secrets, func(a, b string) int { return cmp.Compare(len(b), len(a)) }) // One may contain another.
}

// patterns match the usual forms of secrets. Their two groups remain.
var patterns = []*regexp.Regexp{
	regexp.MustCompile(`(?s)(-----BEGIN [A-Z ]*PRIVATE KEY-----).*?(-----END|$)`),
	regexp.MustCompile(`(://[^\s:/@]+:)[^\s/]+(@)`),
	regexp.MustCompile(`(SCRAM-SHA-256\$)[\w+/=:$]+()`),
	regexp.MustCompile(`(?i)(\bpassword +E?')(?:[^'\n]|'')*(')`),
	regexp.MustCompile(`(?i)((?:pass(?:word|wd|phrase)?|secrets?|[_-]token|[_-]key)(?:\\?")? ?= ?)(?:'[^'\n]*'|\\?"[^"\n]*"|[^\s"']+)()`),
}

// Clean returns the text without secrets.
func (r *Redactor) Clean(text string) string {
	for _, secret := range r.secrets {
		text = strings.ReplaceAll(text, secret, redacted)
	}
	for _, pattern := range patterns {
		text = pattern.ReplaceAllString(text, "${1}"+redacted+"${2}")
	}
	return text
}

// statements matches the parts of PostgreSQL's log that quote SQL, rows or commands, including
// the indented lines that continue them.
var statements = regexp.MustCompile(`\b(STATEMENT:|QUERY:|CONTEXT:|DETAIL:|AUDIT:|statement:|plan:|parameter "\w+(?:\.\S+|_command)" changed to|(?:execute|parse|bind) \S+:).*(?:\n\t.*)*`)

// withoutStatements removes the application's SQL from a part of PostgreSQL's log.
func withoutStatements(log string) string {
	for strings.HasPrefix(log, "\t") { // The part starts in the middle of a message.
		_, log, _ = strings.Cut(log, "\n")
	}
	return statements.ReplaceAllString(log, "$1 "+redacted)
}
