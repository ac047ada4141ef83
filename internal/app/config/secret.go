package config

import (
	"fmt"
	"io"
	"log/slog"

	"github.com/pghad/pghad/internal/redact"
)

const redacted = redact.Mark

// Secret is a string that is redacted whenever it is formatted, logged or encoded. The zero value
// is an unset secret.
type Secret struct{ text string }

// NewSecret returns a Secret that contains text.
func NewSecret(text string) Secret { return Secret{text: text} }

// Reveal returns the plain text. Use it only for authentication, never for output.
func (s Secret) Reveal() string { return s.text }

// IsZero reports whether the secret is unset.
func (s Secret) IsZero() bool { return s.text == "" }

// String returns "[redacted]", or "" if the secret is unset.
func (s Secret) String() string {
	if s.IsZero() {
		return ""
	}
	return redacted
}

// Format implements [fmt.Formatter]. It redacts the secret for every verb, including %d and %#v.
func (s Secret) Format(state fmt.State, _ rune) { _, _ = io.WriteString(state, s.String()) }

// LogValue implements [slog.LogValuer] and redacts the secret.
func (s Secret) LogValue() slog.Value { return slog.StringValue(s.String()) }

// MarshalText redacts the secret in text encodings such as JSON.
func (s Secret) MarshalText() ([]byte, error) { return []byte(s.String()), nil }
