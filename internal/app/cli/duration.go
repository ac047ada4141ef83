package cli

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/pghad/pghad/internal/app/task"
)

var errInvalidDuration = errors.New("invalid duration")

// durationFlag is a flag for a duration. It accepts a unit, as in 90s, or a plain number of
// seconds, as patronictl and POST /restart do.
type durationFlag struct{ value *time.Duration }

func addDuration(flags *pflag.FlagSet, value *time.Duration, name string, defaultValue time.Duration, usage string) {
	*value = defaultValue
	flags.Var(durationFlag{value}, name, usage)
}

func (f durationFlag) String() string {
	if f.value == nil || *f.value == 0 {
		return "" // hides the default in the help text
	}
	return f.value.String()
}

func (f durationFlag) Type() string { return "duration" }

func (f durationFlag) Set(text string) error {
	read, err := readDuration(text)
	if err == nil {
		*f.value = read
	}
	return err
}

func readDuration(text string) (time.Duration, error) {
	whole := strings.TrimSpace(text)
	if whole != "" && strings.Trim(whole, "0123456789.") == "" {
		whole += "s"
	}
	read, err := time.ParseDuration(whole)
	if err != nil {
		return 0, fmt.Errorf("%w %q; use a value like 90s or 5m", errInvalidDuration, text)
	}
	return read, nil
}

// checkTimeout rejects a negative --timeout. Zero selects the command's default.
func checkTimeout(timeout time.Duration) error {
	if timeout < 0 {
		return task.Usage(fmt.Errorf("invalid --timeout %s: must be positive", timeout))
	}
	return nil
}
