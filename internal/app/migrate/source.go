package migrate

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/pghad/pghad/internal/input"
	"github.com/pghad/pghad/internal/input/yamldoc"
	"github.com/pghad/pghad/internal/osuser"
)

// document is a parsed Patroni configuration. Its values are documents, []any, string, bool, int64,
// float64 or nil.
type document = map[string]any

// parseDocument parses YAML or JSON by the rules of PyYAML, which Patroni uses.
func parseDocument(data []byte) (document, error) {
	value, err := parseValue(data)
	root, isMap := value.(document)
	if err == nil && value != nil && !isMap {
		return nil, errors.New("not a Patroni configuration: expected keys such as scope: NAME")
	}
	if root == nil {
		root = document{}
	}
	return root, err
}

func parseValue(data []byte) (any, error) {
	root, err := yamldoc.Parse(data)
	if err != nil {
		return nil, err
	}
	return valueOf(root)
}

// valueOf converts a YAML node, and expands its aliases.
func valueOf(node *yaml.Node) (any, error) {
	if node.Kind == yaml.AliasNode {
		node = node.Alias
	}
	if node.Kind == yaml.ScalarNode {
		return scalar(node), nil
	}
	items := make([]any, len(node.Content))
	for i, child := range node.Content {
		var err error
		if items[i], err = valueOf(child); err != nil {
			return nil, err
		}
	}
	if node.Kind == yaml.SequenceNode {
		return items, nil
	}
	return mapping(node, items)
}

// mapping builds a document from alternating keys and values. As in PyYAML, the last of several
// equal keys is used, and a merge key (<<) supplies the keys that are not set.
func mapping(node *yaml.Node, items []any) (document, error) {
	result := document{}
	var bases []any
	for i := 0; i+1 < len(items); i += 2 {
		key, isScalar := textOf(items[i])
		switch list, isList := items[i+1].([]any); {
		case !isScalar:
			return nil, fmt.Errorf("line %d: invalid key; use a plain name followed by a colon", node.Content[i].Line)
		case node.Content[i].Tag != "!!merge":
			result[key] = items[i+1]
		case isList:
			bases = append(bases, list...)
		default:
			bases = append(bases, items[i+1])
		}
	}
	for _, base := range bases {
		values, isMap := base.(document)
		if !isMap {
			return nil, fmt.Errorf("line %d: the value of << must be a map or a list of maps", node.Line)
		}
		for key, value := range values {
			if _, isSet := result[key]; !isSet {
				result[key] = value
			}
		}
	}
	return result, nil
}

// These patterns match the unquoted scalars that are not strings in YAML 1.1.
var (
	yamlTrue    = regexp.MustCompile(`^(true|True|TRUE|yes|Yes|YES|on|On|ON)$`)
	yamlFalse   = regexp.MustCompile(`^(false|False|FALSE|no|No|NO|off|Off|OFF)$`)
	yamlInteger = regexp.MustCompile(`^[-+]?(0[0-7_]*|[1-9][0-9_]*|0x[0-9a-fA-F_]+|0b[01_]+)$`)
	yamlFloat   = regexp.MustCompile(`^[-+]?[0-9][0-9_]*\.[0-9_]*([eE][-+][0-9]+)?$`)
)

func scalar(node *yaml.Node) any {
	digits := strings.ReplaceAll(node.Value, "_", "")
	switch {
	case yamldoc.IsNull(node):
		return nil
	case node.Style != 0 && node.Tag == "!!str":
		return node.Value
	case yamlTrue.MatchString(node.Value), yamlFalse.MatchString(node.Value):
		return yamlTrue.MatchString(node.Value)
	case yamlInteger.MatchString(node.Value):
		if n, err := strconv.ParseInt(digits, 0, 64); err == nil {
			return n
		}
	case yamlFloat.MatchString(node.Value):
		if f, err := strconv.ParseFloat(digits, 64); err == nil {
			return f
		}
	}
	return node.Value
}

// textOf returns a scalar as Patroni converts it to a string. It returns false for other values.
func textOf(value any) (string, bool) {
	switch v := value.(type) {
	case string:
		return v, true
	case bool:
		return map[bool]string{true: "True", false: "False"}[v], true
	case int64:
		return strconv.FormatInt(v, 10), true
	case float64:
		text := strconv.FormatFloat(v, 'f', -1, 64)
		if !strings.Contains(text, ".") {
			text += ".0"
		}
		return text, true
	}
	return "", false
}

// parseBool parses a boolean as Patroni does.
func parseBool(text string) (value, valid bool) {
	text = strings.ToLower(text)
	value = slices.Contains([]string{"on", "true", "yes", "1"}, text)
	return value, value || slices.Contains([]string{"off", "false", "no", "0"}, text)
}

var (
	quantity  = regexp.MustCompile(`^\s*([-+]?(?:0[xX][0-9a-fA-F]+|[0-9.]+(?:[eE][-+]?[0-9]+)?))\s*([A-Za-z]*)\s*$`)
	byteUnits = map[string]float64{"B": 1, "kB": 1 << 10, "MB": 1 << 20, "GB": 1 << 30, "TB": 1 << 40}
	timeUnits = map[string]float64{"us": 1e-6, "ms": 1e-3, "s": 1, "min": 60, "h": 3600, "d": 86400}
)

// parseInt parses an integer as Patroni and PostgreSQL do. It may be octal, hexadecimal or
// fractional, and may have one of the given units.
func parseInt(text string, units map[string]float64) (int, bool) {
	parts := quantity.FindStringSubmatch(text)
	if parts == nil {
		return 0, false
	}
	number, err := strconv.ParseFloat(parts[1], 64)
	if n, errInt := strconv.ParseInt(parts[1], 0, 64); errInt == nil {
		number = float64(n)
		err = nil
	}
	factor, known := units[parts[2]]
	if parts[2] == "" {
		factor = 1
		known = true
	}
	return int(math.Round(number * factor)), err == nil && known && math.Abs(number*factor) < math.MaxInt/2
}

// Read reads a Patroni configuration. Like Patroni, it accepts a file, or a directory whose YAML
// files are merged in the order of their names.
func Read(path string) ([][]byte, error) {
	paths := []string{path}
	if entries, err := osuser.Access(path, os.ReadDir); err == nil {
		paths = nil
		for _, entry := range entries {
			if extension := filepath.Ext(entry.Name()); !entry.IsDir() && (extension == ".yml" || extension == ".yaml") {
				paths = append(paths, filepath.Join(path, entry.Name()))
			}
		}
	}
	var files [][]byte
	size := 0
	for _, file := range paths {
		data, err := osuser.Access(file, input.ReadFile)
		if err != nil {
			return nil, err
		}
		size += len(data)
		if size > input.MaxSize {
			return nil, fmt.Errorf("%s: %w", path, input.ErrSize)
		}
		files = append(files, data)
	}
	return files, nil
}

// parseFiles parses and merges the files of a Patroni configuration.
func parseFiles(files [][]byte) (document, error) {
	root := document{}
	for _, data := range files {
		next, err := parseDocument(data)
		if err != nil {
			return nil, err
		}
		patch(root, next)
	}
	return root, nil
}

// patch merges change into base. A null value removes a key.
func patch(base, change document) {
	for key, value := range change {
		before, wasMap := base[key].(document)
		after, isMap := value.(document)
		switch {
		case value == nil:
			delete(base, key)
		case wasMap && isMap:
			patch(before, after)
		default:
			base[key] = value
		}
	}
}

// environmentPath returns the configuration key that a PATRONI_ variable sets, given its name
// without that prefix.
func environmentPath(name string) string {
	name = strings.ToLower(name)
	section, key, _ := strings.Cut(name, "_")
	isCredential := key == "username" || key == "password"
	switch {
	case slices.Contains([]string{"replication", "superuser", "rewind"}, section):
		return "postgresql.authentication." + section + "." + key
	case (section == "restapi" || section == "ctl") && isCredential:
		return section + ".authentication." + key
	case name == "loglevel":
		return "log.level"
	case key == "":
		return name
	}
	return section + "." + key
}

// pathOf appends a key to a path. The key is quoted unless it is a plain word, so that a dot in a
// key is not mistaken for a level.
func pathOf(prefix, key string) string {
	if !plainKey.MatchString(key) {
		key = strconv.Quote(key)
	}
	return prefix + key
}

var plainKey = regexp.MustCompile(`^[A-Za-z0-9_-]+$`)

// walk calls visit for each scalar, list and empty section of a document, in the order of the keys.
func walk(doc document, keys []string, visit func(keys []string, value any)) {
	for _, key := range slices.Sorted(maps.Keys(doc)) {
		below := append(slices.Clone(keys), key)
		switch section, isMap := doc[key].(document); {
		case len(section) > 0:
			walk(section, below, visit)
		case isMap:
			visit(below, nil)
		default:
			visit(below, doc[key])
		}
	}
}

func firstLine(text string) string {
	line, _, _ := strings.Cut(text, "\n")
	return line
}
