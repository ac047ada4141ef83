package handover

import (
	"fmt"
	"strings"

	"github.com/pghad/pghad/internal/redact"
)

// Sentences is a section of a plan.
type Sentences []string

// Addf adds a sentence.
func (s *Sentences) Addf(format string, args ...any) { *s = append(*s, fmt.Sprintf(format, args...)) }

// Under formats the section with a heading. An empty section is omitted.
func (s *Sentences) Under(heading string) string {
	if len(*s) == 0 {
		return ""
	}
	return heading + "\n  - " + strings.Join(*s, "\n  - ") + "\n"
}

// ListOf joins names as in "a, b and c".
func ListOf(names []string) string {
	last := len(names) - 1
	if last < 1 {
		return strings.Join(names, "")
	}
	return strings.Join(names[:last], ", ") + " and " + names[last]
}

// DescribeSetting formats a parameter for a plan. It omits a value that may contain a password.
func DescribeSetting(name, value string) string {
	if redact.Parameter(name, value) != value {
		return name + " (value not shown)"
	}
	return fmt.Sprintf("%s = '%s'", name, value)
}
