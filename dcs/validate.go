package dcs

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// maxKeyLen is the maximum key length in bytes. Every implementation supports it.
const maxKeyLen = 1024

// ValidateKey returns an error wrapping ErrInvalid unless every supported store can represent key.
// A valid key starts with a slash, has no empty, "." or ".." segments, and consists of at most
// 1024 bytes of printable UTF-8.
func ValidateKey(key string) error {
	if err := validatePath("key", key); err != nil {
		return err
	}
	if strings.HasSuffix(key, "/") {
		return fmt.Errorf("key %q ends with a slash: %w", key, ErrInvalid)
	}
	for segment := range strings.SplitSeq(key[1:], "/") {
		switch segment {
		case "":
			return fmt.Errorf("key %q has an empty segment: %w", key, ErrInvalid)
		case ".", "..":
			return fmt.Errorf("key %q has a segment %q, which some stores treat as a relative path: %w", key, segment, ErrInvalid)
		}
	}
	return nil
}

// ValidatePrefix returns an error wrapping ErrInvalid if prefix cannot be listed or watched.
// Prefixes are matched bytewise, so a prefix may end with a slash or in the middle of a segment.
// "/" matches all keys.
func ValidatePrefix(prefix string) error {
	if err := validatePath("prefix", prefix); err != nil {
		return err
	}
	if strings.Contains(prefix, "//") {
		return fmt.Errorf("prefix %q has an empty segment: %w", prefix, ErrInvalid)
	}
	return nil
}

func validatePath(kind, path string) error {
	switch {
	case !strings.HasPrefix(path, "/"):
		return fmt.Errorf("%s %q does not start with a slash: %w", kind, path, ErrInvalid)
	case len(path) > maxKeyLen:
		return fmt.Errorf("%s of %d bytes is longer than %d bytes: %w", kind, len(path), maxKeyLen, ErrInvalid)
	case !utf8.ValidString(path):
		return fmt.Errorf("%s %q is not valid UTF-8: %w", kind, path, ErrInvalid)
	}
	if i := strings.IndexFunc(path, func(r rune) bool { return !unicode.IsPrint(r) }); i >= 0 {
		return fmt.Errorf("%s %q has an unprintable character at byte %d: %w", kind, path, i, ErrInvalid)
	}
	return nil
}

// Validate returns an error wrapping ErrInvalid if the transaction is malformed. Size limits are
// checked by each store.
func (t Txn) Validate() error {
	if len(t.If) == 0 && len(t.Then) == 0 {
		return fmt.Errorf("transaction has neither a guard nor an operation: %w", ErrInvalid)
	}
	for _, g := range t.If {
		if err := g.validate(); err != nil {
			return err
		}
	}
	written := make(map[string]bool, len(t.Then))
	for _, op := range t.Then {
		if err := op.validate(); err != nil {
			return err
		}
		if written[op.Key] {
			return fmt.Errorf("key %q occurs in two operations of one transaction: %w", op.Key, ErrInvalid)
		}
		written[op.Key] = true
	}
	return nil
}

func (g Guard) validate() error {
	if err := ValidateKey(g.Key); err != nil {
		return err
	}
	exists := g.Revision != 0 || g.Created != 0
	switch {
	case g.Absent && exists:
		return fmt.Errorf("guard on %q sets both Absent and a revision: %w", g.Key, ErrInvalid)
	case !g.Absent && !exists:
		return fmt.Errorf("guard on %q sets neither Absent nor a revision: %w", g.Key, ErrInvalid)
	}
	return nil
}

func (o Op) validate() error {
	if err := ValidateKey(o.Key); err != nil {
		return err
	}
	if o.Delete && (len(o.Value) > 0 || o.Session != "") {
		return fmt.Errorf("deletion of %q has a value or a session: %w", o.Key, ErrInvalid)
	}
	return nil
}
