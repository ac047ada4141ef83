package httpcommand

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"reflect"
	"strings"
)

// maxDepth is the maximum nesting of a request body.
const maxDepth = 32

// Decode decodes the body and rejects unknown keys. An empty body is treated as an empty object.
func (r Request) Decode(into any) error {
	body := bytes.TrimSpace(r.Body)
	if len(body) == 0 {
		return nil
	}
	if body[0] != '{' {
		return Refuse(http.StatusBadRequest, "the request body must be a JSON object")
	}
	decoder := json.NewDecoder(bytes.NewReader(body))
	decoder.DisallowUnknownFields()
	err := decoder.Decode(into)
	if err == nil {
		if _, after := decoder.Token(); !errors.Is(after, io.EOF) {
			err = errors.New("unexpected data after the object")
		}
	}
	if err != nil {
		return Refuse(http.StatusBadRequest, "invalid JSON: %s", describeJSONError(err))
	}
	return nil
}

// checkStructure rejects JSON that is nested too deeply or has a key twice in one object. Package
// json would silently use the last occurrence of the key.
func checkStructure(text []byte) error {
	type object struct {
		keys map[string]bool // nil for an array
		odd  bool            // a key was read, so the next token is its value
	}
	var open []*object
	decoder := json.NewDecoder(bytes.NewReader(text))
	for {
		token, err := decoder.Token()
		if err != nil {
			return nil //nolint:nilerr // end of input, or a syntax error that the decoder reports later
		}
		if token == json.Delim('}') || token == json.Delim(']') {
			open = open[:len(open)-1]
			continue
		}
		if len(open) > 0 && open[len(open)-1].keys != nil {
			at := open[len(open)-1]
			at.odd = !at.odd
			if at.odd {
				name, _ := token.(string)
				if at.keys[name] {
					return Refuse(http.StatusBadRequest, "invalid JSON: duplicate key %q", name)
				}
				at.keys[name] = true
				continue
			}
		}
		switch token {
		case json.Delim('{'):
			open = append(open, &object{keys: map[string]bool{}})
		case json.Delim('['):
			open = append(open, &object{})
		}
		if len(open) > maxDepth {
			return Refuse(http.StatusBadRequest, "invalid JSON: nested more than %d levels deep", maxDepth)
		}
	}
}

// describeJSONError describes a decoding error in terms of JSON types instead of Go types.
func describeJSONError(err error) string {
	wrong, is := errors.AsType[*json.UnmarshalTypeError](err)
	if !is {
		return strings.TrimPrefix(err.Error(), "json: ")
	}
	wanted := map[reflect.Kind]string{
		reflect.String:  "a string",
		reflect.Bool:    "true or false",
		reflect.Int:     "a number",
		reflect.Float64: "a number",
	}[wrong.Type.Kind()]
	return fmt.Sprintf("%s: expected %s, got %s", wrong.Field, cmp.Or(wanted, "another type"), wrong.Value)
}
