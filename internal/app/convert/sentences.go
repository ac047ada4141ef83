package convert

import (
	"fmt"
	"strings"

	"github.com/pghad/pghad/internal/redact"
)

// manual is the directory of the packaged documentation.
const manual = "/usr/share/doc/pghad/docs"

// sentences is a section of a plan.
type sentences []string

func (s *sentences) addf(format string, args ...any) { *s = append(*s, fmt.Sprintf(format, args...)) }

// under formats the section with a heading. An empty section is omitted.
func (s *sentences) under(heading string) string {
	if len(*s) == 0 {
		return ""
	}
	return heading + "\n  - " + strings.Join(*s, "\n  - ") + "\n"
}

// listOf joins names as in "a, b and c".
func listOf(names []string) string {
	last := len(names) - 1
	if last < 1 {
		return strings.Join(names, "")
	}
	return strings.Join(names[:last], ", ") + " and " + names[last]
}

// describeSetting formats a parameter for a plan. It omits a value that may contain a password.
func describeSetting(name, value string) string {
	if redact.Parameter(name, value) != value {
		return name + " (value not shown)"
	}
	return fmt.Sprintf("%s = '%s'", name, value)
}
