package yamldoc

import (
	"bytes"
	"encoding/json/jsontext"

	"go.yaml.in/yaml/v4"
)

// FromJSON converts JSON to YAML. It keeps the order of keys and the digits of numbers.
func FromJSON(data []byte) ([]byte, error) {
	root, err := readNode(jsontext.NewDecoder(bytes.NewReader(data)))
	if err != nil {
		return nil, err
	}
	return yaml.Dump(root, yaml.WithLineWidth(-1))
}

func readNode(in *jsontext.Decoder) (*yaml.Node, error) {
	token, err := in.ReadToken()
	if err != nil {
		return nil, err
	}
	node := &yaml.Node{}
	switch token.Kind() {
	case '{':
		node.Kind = yaml.MappingNode
	case '[':
		node.Kind = yaml.SequenceNode
	case '"':
		err := node.Encode(token.String()) // adds quotes to a string such as "on"
		return node, err
	default:
		return &yaml.Node{Kind: yaml.ScalarNode, Value: token.String()}, nil
	}
	for in.PeekKind() != '}' && in.PeekKind() != ']' {
		child, err := readNode(in)
		if err != nil {
			return nil, err
		}
		node.Content = append(node.Content, child)
	}
	_, err = in.ReadToken()
	return node, err
}
