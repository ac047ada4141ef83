package config

import (
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Write writes the effective configuration as an equivalent YAML file, omitting passwords and unset
// keys. Call it on the result of [Config.Redacted], unless the user has asked for secrets. If explain is
// true, it includes every key along with its description and source.
//
// The keys in the pending argument are marked as requiring a restart.
func (c *Config) Write(w io.Writer, explain bool, pending ...string) error {
	var text yamlWriter
	for _, key := range Keys() {
		shown, isSet := c.show(key)
		if !isSet && !explain {
			continue
		}
		var comment string
		if explain {
			comment = fmt.Sprintf("%s (%s)", key.Doc, c.source(key))
		}
		if slices.Contains(pending, key.Name) {
			comment = strings.TrimPrefix(comment+"; takes effect when pghad restarts", "; ")
		}
		text.comment(key.Name, comment)
		if isSet && !key.Secret() {
			text.line(key.Name, shown)
		} else {
			text.comment(key.Name, key.Name[strings.LastIndexByte(key.Name, '.')+1:]+": "+shown)
		}
	}
	if _, err := io.WriteString(w, text.String()); err != nil {
		return fmt.Errorf("could not write the configuration: %w", err)
	}
	return nil
}

// yamlWriter writes dotted keys as nested YAML sections.
type yamlWriter struct {
	strings.Builder
	open []string // sections that enclose the last line written
}

// under writes any section headers that the key needs, and returns the key's indentation and last
// component.
func (y *yamlWriter) under(name string) (indent, last string) {
	path := strings.Split(name, ".")
	same := 0
	for same < min(len(y.open), len(path)-1) && y.open[same] == path[same] {
		same++
	}
	for ; same < len(path)-1; same++ {
		fmt.Fprintf(y, "%s%s:\n", strings.Repeat("  ", same), path[same])
	}
	y.open = path[:len(path)-1]
	return strings.Repeat("  ", len(path)-1), path[len(path)-1]
}

func (y *yamlWriter) line(name, shown string) {
	indent, last := y.under(name)
	fmt.Fprintf(y, "%s%s: %s\n", indent, last, shown)
}

// block writes a key whose value is a list or map, with one item per line.
func (y *yamlWriter) block(name string, items []string) {
	indent, last := y.under(name)
	fmt.Fprintf(y, "%s%s:\n", indent, last)
	for _, item := range items {
		fmt.Fprintf(y, "%s  %s\n", indent, item)
	}
}

// comment writes a comment at the position of the key. If text is empty, it writes only the section
// headers.
func (y *yamlWriter) comment(name, text string) {
	indent, _ := y.under(name)
	if text != "" {
		fmt.Fprintf(y, "%s# %s\n", indent, text)
	}
}

// source describes where the value of a key comes from.
func (c *Config) source(key Key) string {
	from, given := c.origins[key.Name]
	switch {
	case given && from.over != "":
		return from.String() + ", overriding " + from.over
	case given:
		return from.String()
	case key.Default != "":
		return "default"
	case key.Note != "":
		return "default: " + key.Note
	}
	return "not set"
}

// show returns the value of a key as YAML and reports whether the key has a value.
func (c *Config) show(key Key) (string, bool) {
	switch v := key.field(c).(type) {
	case *Secret:
		return v.String(), !v.IsZero()
	case *string:
		return plain(*v), *v != ""
	case *bool:
		return strconv.FormatBool(*v), true
	case *int:
		return strconv.Itoa(*v), true
	case *Size:
		return strconv.Itoa(int(*v)), true
	case *time.Duration:
		return v.String(), *v != 0
	case *[]string:
		items := make([]string, len(*v))
		for i, item := range *v {
			items[i] = plain(item)
		}
		return "[" + strings.Join(items, ", ") + "]", len(items) > 0
	case *map[string]string:
		var pairs []string
		for _, name := range slices.Sorted(maps.Keys(*v)) {
			pairs = append(pairs, plain(name)+": "+plain((*v)[name]))
		}
		return "{" + strings.Join(pairs, ", ") + "}", len(pairs) > 0
	default:
		panic(fmt.Sprintf("config: cannot format a field of type %T", v)) // a bug in the key table
	}
}

// bare matches strings that need no quotes in any YAML context.
var bare = regexp.MustCompile(`^[A-Za-z/][A-Za-z0-9_./-]*$`)

// bareInBlock matches strings that need no quotes on a line of their own.
var bareInBlock = regexp.MustCompile(`^[A-Za-z0-9/]([A-Za-z0-9_./,=+ -]*[A-Za-z0-9_./])?$`)

// plainInBlock is like plain for a value that is not inside brackets or braces.
func plainInBlock(text string) string {
	if bareInBlock.MatchString(text) && !strings.EqualFold(text, "null") {
		return text
	}
	return strconv.Quote(text)
}

// plain formats a string as a YAML scalar, with quotes if necessary.
func plain(text string) string {
	if bare.MatchString(text) && !strings.EqualFold(text, "null") {
		return text
	}
	return strconv.Quote(text)
}
