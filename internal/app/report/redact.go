package report

import (
	"regexp"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/redact"
)

// Learn makes the report remove the secrets of a configuration from all of its files. pghad does not
// print them, but the logs also have the messages of other programs and of earlier releases.
func (r *Report) Learn(cfg *config.Config) {
	replication := cfg.Postgres.Replication
	r.filter.Add(cfg.DCS.Password.Reveal(), cfg.API.Password.Reveal(), replication.Password.Reveal())
	for _, file := range []string{cfg.DCS.PasswordFile, cfg.API.PasswordFile, replication.PasswordFile, cfg.Initdb.PasswordFile} {
		secret, _ := config.ReadSecretFile(file) // The node cannot have used an unreadable file either.
		r.filter.Add(secret.Reveal())
	}
	r.filter.AddParts(cfg.RedactedValues()...)
}

// patterns match the usual forms of the secrets that are no longer configured. Their two groups remain.
var patterns = []*regexp.Regexp{
	regexp.MustCompile(`(?s)(-----BEGIN [A-Z ]*PRIVATE KEY-----).*?(-----END|$)`),
	regexp.MustCompile(`(://[^\s:/@]+:)[^\s/]+(@)`),
	regexp.MustCompile(`(SCRAM-SHA-256\$)[\w+/=:$]+()`),
	regexp.MustCompile(`(?i)(\bpassword +E?')(?:[^'\n]|'')*(')`),
	regexp.MustCompile(`(?i)((?:pass(?:word|wd|phrase)?|secrets?|[_-]token|[_-]key)(?:\\?")? ?= ?)(?:'[^'\n]*'|\\?"[^"\n]*"|[^\s"']+)()`),
}

// clean returns the text without secrets.
func (r *Report) clean(text string) string {
	text = r.filter.Apply(text)
	for _, pattern := range patterns {
		text = pattern.ReplaceAllString(text, "${1}"+redact.Mark+"${2}")
	}
	return text
}
