package config

import (
	"fmt"
	"io"
	"strings"
)

// WriteReference writes a plain-text description of every key, for the help and the manual page.
func WriteReference(w io.Writer) error {
	var text strings.Builder
	text.WriteString(`The configuration file uses YAML. Each key can be overridden by the environment
variable shown next to it. Durations require a unit, as in 500ms, 10s or 2m.
`)
	for _, key := range Keys() {
		fmt.Fprintf(&text, "\n%s (%s)  %s\n    %s.\n", key.Name, key.Type(), key.Env(), capital(key.Doc))
		if choice := strings.Join(key.OneOf, ", "); choice != "" {
			fmt.Fprintf(&text, "    One of: %s.\n", choice)
		}
		switch {
		case key.need == forRun || key.need == forClient:
			text.WriteString("    Required.\n")
		case key.Note != "":
			fmt.Fprintf(&text, "    Default: %s.\n", key.Note)
		case key.Default != "":
			fmt.Fprintf(&text, "    Default: %s.\n", key.Default)
		}
		if sentence := key.changes(); sentence != "" {
			fmt.Fprintf(&text, "    %s.\n", sentence)
		}
	}
	if _, err := io.WriteString(w, text.String()); err != nil {
		return fmt.Errorf("could not write the configuration reference: %w", err)
	}
	return nil
}

// changes describes whether the key can be set cluster-wide and when a change takes effect. It
// returns "" for the common case: a local key that requires a restart of pghad.
func (k Key) changes() string {
	switch {
	case k.Cluster && k.Live:
		return "Can be set cluster-wide with pghad edit-config. Changes do not require a restart of pghad"
	case k.Cluster:
		return "Can be set cluster-wide with pghad edit-config. Changes take effect when pghad restarts"
	case k.Live:
		return "Changes take effect when pghad reloads its configuration (SIGHUP)"
	}
	return ""
}

// capital capitalizes a description, unless it starts with a name such as pg_hba.conf or libpq.
func capital(text string) string {
	if first, _, _ := strings.Cut(text, " "); strings.ContainsAny(first, "_.") || first == "libpq" {
		return text
	}
	return strings.ToUpper(text[:1]) + text[1:]
}
