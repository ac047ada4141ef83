package config

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// Setting is one value from a configuration file. Its JSON is stored in join bundles.
type Setting struct {
	Key   string   `json:"key"`
	Entry string   `json:"entry,omitempty"` // the name of the entry, if the key is a map
	Value string   `json:"value,omitempty"`
	List  []string `json:"list,omitempty"` // replaces Value if the key is a list
}

// hostParameters lists the PostgreSQL parameters that each node sets for its own TLS files.
var hostParameters = []string{"ssl", "ssl_cert_file", "ssl_key_file", "ssl_ca_file"}

func (k Key) shared() bool { return !k.Secret() && (k.scope == bundled || k.scope == compared) }

// SharedSettings returns the explicitly configured settings that other nodes of the cluster need
// too. It omits passwords and everything that is specific to this host.
func (c *Config) SharedSettings() []Setting {
	var settings []Setting
	for _, key := range Keys() {
		if _, set := c.origins[key.Name]; !set || !key.shared() {
			continue
		}
		switch v := key.field(c).(type) {
		case *string:
			settings = append(settings, Setting{Key: key.Name, Value: *v})
		case *[]string:
			settings = append(settings, Setting{Key: key.Name, List: *v})
		case *map[string]string:
			for _, name := range slices.Sorted(maps.Keys(*v)) {
				if key.Name != "postgres.parameters" || !slices.Contains(hostParameters, name) {
					settings = append(settings, Setting{Key: key.Name, Entry: name, Value: (*v)[name]})
				}
			}
		default:
			text, _ := c.show(key)
			settings = append(settings, Setting{Key: key.Name, Value: text})
		}
	}
	return settings
}

// Name returns the key, followed by the entry of a map.
func (s Setting) Name() string { return strings.TrimSuffix(s.Key+"."+s.Entry, ".") }

// CheckShared returns an error unless SharedSettings can return a setting of this name.
func (s Setting) CheckShared() error {
	matches := func(k Key) bool {
		isMap := k.Type() == "map"
		return k.Name == s.Key && k.shared() && isMap == (s.Entry != "")
	}
	if !slices.ContainsFunc(Keys(), matches) {
		return fmt.Errorf("unexpected setting %.80q", s.Name())
	}
	return nil
}

// AddSettings inserts settings into the text of a configuration file that does not have them yet.
// Each setting goes at the end of its section, and comments and layout are preserved. The caller
// must load the result to validate it, because sections in flow style are not recognized.
func AddSettings(text string, settings []Setting) string {
	lines := strings.Split(strings.TrimRight(text, "\r\n"), "\n")
	for _, s := range settings {
		path := strings.Split(s.Key, ".")
		if s.Entry != "" {
			path = append(path, plain(s.Entry))
		}
		start := 0
		end := len(lines)
		indent := ""
		for ; len(path) > 1; path = path[1:] {
			header := regexp.MustCompile(`^\x{feff}?` + indent + regexp.QuoteMeta(path[0]) + `:\s*(#.*)?$`)
			at := slices.IndexFunc(lines[start:end], header.MatchString)
			if at < 0 {
				break
			}
			start += at + 1
			end, indent = sectionEnd(lines, start, indent)
		}
		lines = slices.Insert(lines, end, s.lines(path, indent)...)
	}
	return strings.Join(lines, "\n") + "\n"
}

// sectionEnd returns the index after the last line of the section whose content starts at
// lines[start], and the indentation of that content. The outer argument is the indentation of the
// section's header.
func sectionEnd(lines []string, start int, outer string) (end int, indent string) {
	end = start
	indent = outer + "  "
	for i := start; i < len(lines); i++ {
		content := strings.TrimLeft(lines[i], " ")
		if strings.TrimSpace(content) == "" || content[0] == '#' {
			continue
		}
		own := strings.TrimSuffix(lines[i], content)
		if len(own) <= len(outer) {
			break
		}
		if end == start {
			indent = own
		}
		end = i + 1
	}
	return end, indent
}

// lines formats the setting as YAML, with a header for each section in path.
func (s Setting) lines(path []string, indent string) []string {
	var lines []string
	if indent == "" {
		lines = append(lines, "")
	}
	for _, name := range path {
		lines = append(lines, indent+name+":")
		indent += "  "
	}
	for _, item := range s.List {
		lines = append(lines, indent+"- "+plain(item))
	}
	switch {
	case len(s.List) > 0:
	case slices.ContainsFunc(Keys(), func(k Key) bool { return k.Name == s.Key && k.Type() == "list" }):
		lines[len(lines)-1] += " []"
	default:
		lines[len(lines)-1] += " " + plain(s.Value)
	}
	return lines
}
