package config

import (
	"bytes"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/pghad/pghad/internal/input/yamldoc"
)

// parse parses one YAML document into a mapping.
func parse(name string, data []byte) (value, *Problem) {
	// The parser would accept UTF-16, but pghad join edits the file as UTF-8.
	if bytes.IndexByte(data, 0) >= 0 {
		return value{}, &Problem{Where: name, Sentence: "invalid encoding; save the file as UTF-8"}
	}
	root, err := yamldoc.Parse(data)
	if err != nil {
		at := origin{file: name, line: err.Line, column: err.Column}
		return value{}, &Problem{Where: at.String(), Sentence: err.Err.Error() + invisibleLineHint(data)}
	}
	v, problem := fromNode(name, "", root)
	switch {
	case problem != nil:
		return value{}, problem
	case v.kind == mapping:
		return v, nil
	case v.kind == null:
		return value{at: origin{file: name}, kind: mapping}, nil
	}
	return value{}, &Problem{Where: v.at.String(), Sentence: "expected keys such as cluster: NAME, but found " + string(v.kind)}
}

// fromNode converts the value of a dotted key. A scalar keeps its spelling, because the key decides
// its type. Anchors and tags are rejected, and with them aliases, because the configuration does not
// need them and they can obscure the meaning of a key.
func fromNode(file, key string, node *yaml.Node) (value, *Problem) {
	v := value{at: origin{file: file, line: node.Line, column: node.Column}}
	switch {
	case node.Anchor != "" || node.Style&yaml.TaggedStyle != 0:
		sentence := "YAML anchors and tags are not supported; put quotes around a value that starts with & or !"
		return value{}, &Problem{Where: v.at.String(), Key: key, Sentence: sentence}
	case node.Tag == "!!merge":
		sentence := "YAML merge keys are not supported; specify the values directly, or put quotes around <<"
		return value{}, &Problem{Where: v.at.String(), Key: key, Sentence: sentence}
	case node.Kind == yaml.MappingNode:
		return fromMapping(v.at, key, node.Content)
	case node.Kind == yaml.SequenceNode:
		v.kind = list
		for _, child := range node.Content {
			item, problem := fromNode(file, key, child)
			if problem != nil {
				return value{}, problem
			}
			v.items = append(v.items, item)
		}
	case yamldoc.IsNull(node):
		v.kind = null
	default:
		v.kind = scalar
		v.text = node.Value
	}
	return v, nil
}

// fromMapping converts the alternating names and values of the mapping under a dotted key.
func fromMapping(at origin, key string, nodes []*yaml.Node) (value, *Problem) {
	v := value{at: at, kind: mapping}
	seen := make(map[string]bool, len(nodes)/2)
	for i := 0; i < len(nodes); i += 2 {
		name, problem := fromNode(at.file, key, nodes[i])
		if problem != nil {
			return value{}, problem
		}
		path := strings.TrimPrefix(key+"."+name.text, ".")
		held, problem := fromNode(at.file, path, nodes[i+1])
		switch where := name.at.String(); {
		case problem != nil:
			return value{}, problem
		case name.kind != scalar:
			return value{}, &Problem{Where: where, Key: key, Sentence: "invalid key; use a plain name followed by a colon"}
		case held.kind == null && strings.Contains(name.text, ":"):
			// YAML reads {password:secret} as a key without a value, so do not quote that key.
			return value{}, &Problem{Where: where, Key: key, Sentence: "found no space after a colon; write KEY: VALUE, or put quotes around a value that contains a colon"}
		case seen[name.text]:
			return value{}, &Problem{Where: where, Key: path, Sentence: "is set twice; remove one of the values"}
		}
		seen[name.text] = true
		v.fields = append(v.fields, field{name: name.text, at: name.at, value: held})
	}
	if len(v.fields) > 0 {
		v.at = v.fields[0].at
	}
	return v, nil
}
