package config

import (
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/goccy/go-yaml"
	"github.com/goccy/go-yaml/ast"
	"github.com/goccy/go-yaml/parser"
	"github.com/goccy/go-yaml/token"
)

// innerTab matches a tab between two words of a value, where it cannot be YAML's white space.
var innerTab = regexp.MustCompile(`([^\s:,\[{?-])\t(\t*(?:[^\s#,\]}:]|:\S))`)

// hiddenTab replaces those tabs while the parser runs. It is a Unicode noncharacter.
const hiddenTab = "\ufdd0"

// parseLenient parses a document that parseStandard has rejected. Its parser accepts some forms that
// existing files rely on, such as [::1] and {listen: :8008}, and reports the column of an error. It
// is not the first choice because it needs quadratic time for a large map and deletes the tabs in an
// unquoted value, so those are hidden from it.
func parseLenient(name string, data []byte) (value, *Problem) {
	for innerTab.Match(data) {
		data = innerTab.ReplaceAll(data, []byte("${1}"+hiddenTab+"${2}"))
	}
	file, err := parser.ParseBytes(data, 0)
	if err != nil {
		return value{}, syntaxProblem(name, err)
	}
	var body ast.Node
	for i, doc := range file.Docs {
		if i > 0 {
			return value{}, &Problem{Where: position(name, doc.Start).String(), Sentence: "unexpected second YAML document; the file must contain only one"}
		}
		body = doc.Body
	}
	if body == nil || body.Type() == ast.CommentType {
		return value{kind: null}, nil
	}
	return convert(name, body)
}

func syntaxProblem(name string, err error) *Problem {
	where := origin{file: name}
	message := err.Error()
	if syntax, ok := errors.AsType[yaml.Error](err); ok {
		where = position(name, syntax.GetToken())
		message = syntax.GetMessage()
	}
	if strings.Contains(message, "character '\t'") {
		message = "found a tab; indent with spaces"
	}
	return &Problem{Where: where.String(), Sentence: "invalid YAML: " + message}
}

func position(name string, tk *token.Token) origin {
	if tk == nil || tk.Position == nil {
		return origin{file: name}
	}
	return origin{file: name, line: tk.Position.Line, column: tk.Position.Column}
}

func convert(name string, node ast.Node) (value, *Problem) {
	v := value{at: position(name, node.GetToken())}
	switch n := node.(type) {
	case *ast.MappingNode:
		return convertMapping(name, v, n.Values)
	case *ast.MappingValueNode:
		return convertMapping(name, v, []*ast.MappingValueNode{n})
	case *ast.SequenceNode:
		v.kind = list
		for _, item := range n.Values {
			if text, is := textWithColon(item); is {
				v.items = append(v.items, value{at: position(name, item.GetToken()), kind: scalar, text: text})
				continue
			}
			converted, problem := convert(name, item)
			if problem != nil {
				return value{}, problem
			}
			v.items = append(v.items, converted)
		}
	case *ast.NullNode:
		v.kind = null
	case *ast.StringNode:
		v.kind = scalar
		v.text = n.Value
	case *ast.LiteralNode:
		v.kind = scalar
		v.text = n.Value.Value
	case *ast.IntegerNode, *ast.FloatNode, *ast.BoolNode, *ast.InfinityNode, *ast.NanNode:
		v.kind = scalar
		v.text = node.GetToken().Value // keep the original spelling
	default:
		return value{}, &Problem{Where: v.at.String(), Sentence: fmt.Sprintf("the YAML feature %s is not supported; specify the value directly", node.Type())}
	}
	v.text = strings.ReplaceAll(v.text, hiddenTab, "\t")
	return v, nil
}

// textWithColon recovers a list element such as http://10.0.0.1:2379, which the YAML parser
// misreads as a map when the list is inside braces. A real map key has a space after its colon.
func textWithColon(item ast.Node) (string, bool) {
	whole, is := item.(*ast.MappingNode)
	if !is || len(whole.Values) != 1 || whole.Start.Type == token.MappingStartType {
		return "", false
	}
	key, plain := whole.Values[0].Key.(*ast.StringNode)
	if !plain || key.Token.Type != token.StringType {
		return "", false
	}
	colon := whole.Values[0].Start
	after := whole.Values[0].Value.GetToken()
	if after.Position.Line != colon.Position.Line || after.Position.Column != colon.Position.Column+1 {
		return "", false
	}
	return key.Value + ":" + after.Value, true
}

func convertMapping(name string, v value, pairs []*ast.MappingValueNode) (value, *Problem) {
	v.kind = mapping
	if len(pairs) > 0 {
		v.at = position(name, pairs[0].Key.GetToken())
	}
	for _, pair := range pairs {
		at := position(name, pair.Key.GetToken())
		key, ok := keyText(pair.Key)
		if !ok {
			return value{}, &Problem{Where: at.String(), Sentence: "invalid key; use a plain name followed by a colon"}
		}
		converted, problem := convert(name, pair.Value)
		if problem != nil {
			return value{}, problem
		}
		v.fields = append(v.fields, field{name: key, at: at, value: converted})
	}
	return v, nil
}

func keyText(key ast.MapKeyNode) (string, bool) {
	switch k := key.(type) {
	case *ast.StringNode:
		return k.Value, true
	case *ast.IntegerNode, *ast.FloatNode, *ast.BoolNode, *ast.NullNode:
		return key.GetToken().Value, true
	}
	return "", false
}
