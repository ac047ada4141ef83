package config

import (
	"fmt"
	"strings"
)

// Problem describes one error in a configuration.
type Problem struct {
	Where    string // "FILE:LINE:COLUMN", "FILE" or an environment variable; may be empty
	Key      string // may be empty
	Sentence string // description of the problem and how to fix it
}

// String formats the problem as "WHERE: KEY: SENTENCE", omitting empty parts.
func (p Problem) String() string {
	parts := make([]string, 0, 3)
	for _, part := range []string{p.Where, p.Key, p.Sentence} {
		if part != "" {
			parts = append(parts, part)
		}
	}
	return strings.Join(parts, ": ")
}

// Error lists all problems in a configuration, first in file order and then in the order of [Keys].
// It contains at least one problem.
type Error struct{ Problems []Problem }

// Error returns one line per problem.
func (e *Error) Error() string {
	lines := make([]string, len(e.Problems))
	for i, p := range e.Problems {
		lines[i] = p.String()
	}
	return strings.Join(lines, "\n")
}

// origin is the source of a value, such as a position in a file or an environment variable.
type origin struct {
	file         string
	line, column int    // 0 to refer to the whole file
	variable     string // environment variable, flag or other source that is not a file
	over         string // source of the value that this one overrides, if any
}

func (o origin) String() string {
	switch {
	case o.variable != "":
		return o.variable
	case o.line > 0:
		return fmt.Sprintf("%s:%d:%d", o.file, o.line, o.column)
	}
	return o.file
}
