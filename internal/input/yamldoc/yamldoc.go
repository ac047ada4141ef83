// Package yamldoc parses a YAML document within the limits that package input lists, and converts
// JSON to YAML. It is separate from package input so that package ha needs no parser.
package yamldoc

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v4"
	"go.yaml.in/yaml/v4/plugin/loaderlimits"

	"github.com/pghad/pghad/internal/input"
)

// The limits on one document, in addition to input.MaxSize.
const (
	maxDepth   = 32     // levels of nested maps and lists
	maxEntries = 10_000 // map keys and list elements
	maxKey     = 256    // length of a map key in bytes

	// Entries can be counted only after parsing, when 1 MiB may have become a million tokens and
	// nodes. Each of those needs an indicator character, so this limit bounds the parser's memory.
	maxIndicators = 10 * maxEntries
	indicators    = `,:-?[]{}"'#&*!|>%`
)

var (
	errDepth      = fmt.Errorf("input is nested more than %d levels deep", maxDepth)
	errEntries    = fmt.Errorf("input has more than %d keys and list elements", maxEntries)
	errKey        = fmt.Errorf("input has a key that is longer than %d bytes", maxKey)
	errIndicators = fmt.Errorf("input has more than %d punctuation characters", maxIndicators)
	errSecond     = errors.New("unexpected second YAML document; the file must contain only one")
	errCharacter  = errors.New("found a control character or an invalid encoding; remove the character, or save the file as UTF-8")
	errLineBreak  = errors.New("found an invisible line separator (U+0085, U+2028 or U+2029); remove it")
	errAlias      = errors.New("found an alias that has no anchor; put quotes around a value that starts with *")
)

const syntaxHint = `indent with spaces, write KEY: VALUE, and put quotes around a value that has punctuation, as in ["*", "fd00::"]`

// Error is the reason why a document was rejected. It quotes no value, which could be a password.
type Error struct {
	Line, Column int // 0 if the error concerns the whole document
	Err          error
}

// Error returns the position and the reason.
func (e *Error) Error() string {
	if e.Line == 0 {
		return e.Err.Error()
	}
	return fmt.Sprintf("line %d, column %d: %v", e.Line, e.Column, e.Err)
}

// Unwrap returns the reason.
func (e *Error) Unwrap() error { return e.Err }

// Parse returns the root of the only document in data, which is null if there is no document. The
// limits count each use of an alias, so the caller may follow aliases freely.
func Parse(data []byte) (*yaml.Node, *Error) {
	if len(data) > input.MaxSize {
		return nil, &Error{Err: input.ErrSize}
	}
	// YAML 1.1 breaks a line at these characters, but YAML 1.2 and most editors do not.
	if offset := bytes.IndexAny(data, "\u0085\u2028\u2029"); offset >= 0 {
		return nil, errorAfter(data[:offset], errLineBreak)
	}
	s := &source{data: data}
	loader, err := yaml.NewLoader(s, yaml.WithPlugin(loaderlimits.New(loaderlimits.DepthFunc(s.checkDepth))))
	if err != nil {
		return nil, &Error{Err: err}
	}
	var first, second yaml.Node
	switch err := loader.Load(&first); {
	case errors.Is(err, io.EOF):
		return &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!null"}, nil
	case err != nil:
		return nil, s.describe(err)
	}
	switch err := loader.Load(&second); {
	case err == nil:
		return nil, &Error{second.Line, second.Column, errSecond}
	case !errors.Is(err, io.EOF):
		return nil, s.describe(err)
	}
	root := first.Content[0]
	if err := new(totals).add(root, 1); err != nil {
		return nil, err
	}
	return root, nil
}

// IsNull reports whether a scalar has no value. The parser reads a lone ! as an empty string, which
// must not become an empty password.
func IsNull(scalar *yaml.Node) bool {
	return scalar.Tag == "!!null" || scalar.Value == "" && scalar.Style == 0
}

// source is the input of the parser. It applies the limits that cannot wait for the result.
type source struct {
	data       []byte
	offset     int
	indicators int
	exceeded   error // the parser does not wrap the error of checkDepth
}

// Read implements io.Reader.
func (s *source) Read(buffer []byte) (int, error) {
	// Fail every further call, because the parser ignores an error while it looks for comments.
	if s.indicators > maxIndicators {
		s.exceeded = errIndicators
		return 0, s.exceeded
	}
	if s.offset == len(s.data) {
		return 0, io.EOF
	}
	n := copy(buffer, s.data[s.offset:])
	s.offset += n
	for _, b := range buffer[:n] {
		if strings.IndexByte(indicators, b) >= 0 {
			s.indicators++
		}
	}
	return n, nil
}

func (s *source) checkDepth(depth int, _ *yaml.DepthContext) error {
	if depth > maxDepth {
		s.exceeded = errDepth
	}
	return s.exceeded
}

// describe converts an error of the parser.
func (s *source) describe(err error) *Error {
	failure, ok := errors.AsType[*yaml.LoadError](err)
	if !ok {
		return &Error{Err: err}
	}
	line := failure.Mark.Line
	column := failure.Mark.Column
	switch {
	case s.exceeded != nil:
		return &Error{line, column, s.exceeded}
	case failure.Stage == yaml.ReaderStage: // This stage knows only the offset.
		return errorAfter(s.data[:failure.Mark.Index], errCharacter)
	case failure.Stage == yaml.ComposerStage: // The parser's message quotes the value.
		return &Error{line, column, errAlias}
	}
	message := failure.Message
	if start := failure.ContextMark.Line; start > 0 && start != line {
		message += fmt.Sprintf(" %s that starts on line %d", failure.ContextMsg, start)
	}
	return &Error{line, column, fmt.Errorf("invalid YAML: %s; %s", message, syntaxHint)}
}

// errorAfter returns an error at the character that follows the given start of a document.
func errorAfter(start []byte, err error) *Error {
	inLine := start[bytes.LastIndexByte(start, '\n')+1:]
	return &Error{bytes.Count(start, []byte("\n")) + 1, utf8.RuneCount(inLine) + 1, err}
}

// totals measures a document with its aliases expanded.
type totals struct{ entries, size int }

func (t *totals) add(node *yaml.Node, depth int) *Error {
	if node.Kind == yaml.AliasNode {
		node = node.Alias
	}
	t.size += len(node.Value)
	switch {
	case t.size > input.MaxSize:
		return &Error{node.Line, node.Column, fmt.Errorf("%w when its aliases are expanded", input.ErrSize)}
	case node.Kind != yaml.ScalarNode && depth > maxDepth:
		return &Error{node.Line, node.Column, errDepth}
	}
	for i, child := range node.Content {
		isKey := node.Kind == yaml.MappingNode && i%2 == 0
		if isKey || node.Kind == yaml.SequenceNode {
			t.entries++
		}
		switch {
		case t.entries > maxEntries:
			return &Error{child.Line, child.Column, errEntries}
		case isKey && len(child.Value) > maxKey:
			return &Error{child.Line, child.Column, errKey}
		}
		if err := t.add(child, depth+1); err != nil {
			return err
		}
	}
	return nil
}
