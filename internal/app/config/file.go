package config

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"

	"github.com/pghad/pghad/internal/input"
)

var lineEndings = strings.NewReplacer("\r\n", "\n", "\r", "\n")

// parse parses one YAML document into a mapping. It rejects anchors, aliases, merge keys and tags,
// because the configuration does not need them and they can obscure the meaning of a key.
func parse(name string, data []byte) (value, *Problem) {
	data = bytes.TrimPrefix(data, []byte("\ufeff")) // Windows editors add a byte order mark
	if !utf8.Valid(data) || bytes.IndexByte(data, 0) >= 0 {
		return value{}, &Problem{Where: name, Sentence: "invalid encoding; save the file as UTF-8"}
	}
	data = []byte(lineEndings.Replace(string(data)))
	if line, err := input.CheckYAML(data); err != nil {
		return value{}, &Problem{Where: origin{file: name, line: line, column: 1}.String(), Sentence: err.Error()}
	}
	v, ok := parseStandard(name, data)
	if !ok {
		var problem *Problem
		if v, problem = parseLenient(name, data); problem != nil {
			return value{}, problem
		}
	}
	switch v.kind {
	case mapping:
		return v, nil
	case null:
		return value{at: origin{file: name}, kind: mapping}, nil
	default:
		return value{}, &Problem{Where: v.at.String(), Sentence: "expected keys such as cluster: NAME, but found " + string(v.kind)}
	}
}

// parseStandard parses a document with the rules of libyaml. It returns false unless the input is
// one valid document that uses only supported features.
func parseStandard(name string, data []byte) (value, bool) {
	var root, second yaml.Node
	decoder := yaml.NewDecoder(bytes.NewReader(data))
	if decoder.Decode(&root) != nil || len(root.Content) != 1 || !errors.Is(decoder.Decode(&second), io.EOF) {
		return value{}, false
	}
	return fromNode(name, root.Content[0])
}

func fromNode(name string, node *yaml.Node) (value, bool) {
	v := value{at: origin{file: name, line: node.Line, column: node.Column}}
	usesAnchors := node.Anchor != "" || node.Kind == yaml.AliasNode || node.Tag == "!!merge"
	if usesAnchors || node.Style&yaml.TaggedStyle != 0 {
		return v, false
	}
	children := make([]value, len(node.Content))
	for i, child := range node.Content {
		var ok bool
		if children[i], ok = fromNode(name, child); !ok {
			return v, false
		}
	}
	switch {
	case node.Kind == yaml.MappingNode:
		return pairUp(v, children)
	case node.Kind == yaml.SequenceNode:
		v.kind = list
		v.items = children
	case node.Tag == "!!null":
		v.kind = null
	default:
		v.kind = scalar
		v.text = node.Value
	}
	return v, true
}

// pairUp makes v a mapping of alternating keys and values. It returns false for an invalid or
// repeated key, and for {name:value}, which libyaml reads as a key without a value.
func pairUp(v value, children []value) (value, bool) {
	v.kind = mapping
	seen := make(map[string]bool, len(children)/2)
	for i := 0; i+1 < len(children); i += 2 {
		key := children[i]
		held := children[i+1]
		lacksSpace := held.kind == null && strings.Contains(key.text, ":")
		if key.kind != scalar || seen[key.text] || lacksSpace {
			return v, false
		}
		seen[key.text] = true
		v.fields = append(v.fields, field{name: key.text, at: key.at, value: held})
	}
	if len(v.fields) > 0 {
		v.at = v.fields[0].at
	}
	return v, true
}
