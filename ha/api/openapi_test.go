package api_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"math"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/api"
)

// schema is the subset of JSON Schema that openapi.json uses.
type schema struct {
	Ref        string            `json:"$ref"`
	Type       any               `json:"type"`
	Properties map[string]schema `json:"properties"`
	Required   []string          `json:"required"`
	Additional any               `json:"additionalProperties"`
	Items      *schema           `json:"items"`
	Enum       []any             `json:"enum"`
}

type content map[string]struct {
	Schema schema `json:"schema"`
}

type response struct {
	Ref     string  `json:"$ref"`
	Content content `json:"content"`
}

// description is the structure of openapi.json.
type description struct {
	Paths map[string]map[string]struct {
		ID        string              `json:"operationId"`
		Tags      []string            `json:"tags"`
		Responses map[string]response `json:"responses"`
		Body      *struct {
			Content content `json:"content"`
		} `json:"requestBody"`
		Security *[]any `json:"security"`
	} `json:"paths"`
	Components struct {
		Responses map[string]response `json:"responses"`
		Schemas   map[string]schema   `json:"schemas"`
	} `json:"components"`
}

// check returns the first mismatch between a value and a schema, or "" if there is none.
func (d description) check(s schema, value any, at string) string {
	if name, is := strings.CutPrefix(s.Ref, "#/components/schemas/"); is {
		known, there := d.Components.Schemas[name]
		if !there {
			return at + ": there is no schema " + name
		}
		return d.check(known, value, at)
	}
	types, several := s.Type.([]any)
	if !several && s.Type != nil {
		types = []any{s.Type}
	}
	kind := ""
	switch v := value.(type) {
	case nil:
		kind = "null"
	case string:
		kind = "string"
	case bool:
		kind = "boolean"
	case float64:
		if kind = "number"; v == math.Trunc(v) && !slices.Contains(types, any("number")) {
			kind = "integer"
		}
	case []any:
		kind = "array"
		for i, item := range v {
			if s.Items != nil {
				if wrong := d.check(*s.Items, item, at+"["+strconv.Itoa(i)+"]"); wrong != "" {
					return wrong
				}
			}
		}
	case map[string]any:
		kind = "object"
		for _, name := range s.Required {
			if _, there := v[name]; !there {
				return at + "." + name + ": is missing"
			}
		}
		for name, field := range v {
			known, there := s.Properties[name]
			if !there && s.Additional == false {
				return at + "." + name + ": is not described"
			}
			if wrong := d.check(known, field, at+"."+name); wrong != "" {
				return wrong
			}
		}
	}
	if len(types) > 0 && !slices.Contains(types, any(kind)) {
		return fmt.Sprintf("%s: is %s and should be %v", at, kind, types)
	}
	if len(s.Enum) > 0 && !slices.Contains(s.Enum, value) {
		return fmt.Sprintf("%s: %v is not one of %v", at, value, s.Enum)
	}
	return ""
}

// server is a ServerKeeper that returns err for every operation.
type server struct{ err error }

func (s server) Restart(context.Context, ha.RestartRequest) error           { return s.err }
func (s server) CancelRestart(context.Context) error                        { return s.err }
func (s server) Reinitialize(context.Context, ha.ReinitializeRequest) error { return s.err }

// fullHandler returns a Handler with all endpoints enabled.
func fullHandler(tb testing.TB, d *testStore) *api.Handler {
	tb.Helper()
	node := statusFunc(func() ha.NodeStatus {
		status := primaryStatus()
		status.Records = ordersRecords()
		return status
	})
	feed := api.NewFeed()
	h, err := api.NewHandler(api.HandlerConfig{
		Promiser: member(alwaysPromise), Health: api.NodeHealth(node), Cluster: api.NodeCluster(node), Feed: feed, Operator: d.operator, Server: server{}, Reload: func() {},
		Explain: func() (any, string) {
			return map[string]any{"verdict": map[string]any{"code": "accepting", "text": "Accepting writes."}}, "Accepting writes.\n"
		},
		Metrics: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "text/plain; version=0.0.4")
			_, _ = io.WriteString(w, "up 1\n")
		}),
	})
	require.NoError(tb, err)
	return h
}

// TestOpenAPI verifies that openapi.json and the Handler list the same endpoints, and that each
// endpoint's status and body match the description for valid, invalid and empty request bodies.
func TestOpenAPI(t *testing.T) {
	t.Parallel()
	var file description
	require.NoError(t, json.Unmarshal(api.OpenAPI(), &file))
	h := fullHandler(t, newTestStore(t))
	var described []string
	ids := map[string]bool{}
	for _, path := range slices.Sorted(maps.Keys(file.Paths)) {
		for method, operation := range file.Paths[path] {
			if slices.Contains(operation.Tags, "daemon") { // Package daemon checks those.
				continue
			}
			described = append(described, method+" "+path)
			require.False(t, ids[operation.ID], "duplicate operationId %s", operation.ID)
			ids[operation.ID] = true
			for _, body := range []string{"", "{}", `{"leader":"a","candidate":"b"}`, `{"candidate":"b"}`, "[", goodBody} {
				ctx, cancel := context.WithCancel(local("127.0.0.1"))
				if path == "/events" {
					cancel() // otherwise the stream would never end
				}
				r := httptest.NewRequestWithContext(ctx, strings.ToUpper(method), path, strings.NewReader(body))
				r.RemoteAddr = fmt.Sprintf("127.0.0.%d:1", 1+len(described)%200) // vary the address to avoid rate limits
				r.Header.Set("Content-Type", "application/json")
				answer := do(h, r)
				cancel()
				what := fmt.Sprintf("%s %s with %q: %d %s", method, path, body, answer.Code, answer.Body)
				documented, there := operation.Responses[strconv.Itoa(answer.Code)]
				require.True(t, there, "undocumented status: %s", what)
				if name, is := strings.CutPrefix(documented.Ref, "#/components/responses/"); is {
					documented, there = file.Components.Responses[name]
					require.True(t, there, "there is no response %s: %s", name, what)
				}
				kind, _, _ := strings.Cut(answer.Header().Get("Content-Type"), ";")
				if method == "head" || method == "options" || len(documented.Content) == 0 || path == "/events" {
					continue
				}
				form, there := documented.Content[kind]
				require.True(t, there, "%q is not described: %s", kind, what)
				if kind == "application/json" {
					var value any
					require.NoError(t, json.Unmarshal(answer.Body.Bytes(), &value), what)
					require.Empty(t, file.check(form.Schema, value, "body"), what)
				}
			}
		}
	}
	slices.Sort(described)
	require.Equal(t, h.Endpoints(), described)
}

// TestOpenAPIReferences verifies that every reference in openapi.json has a target.
func TestOpenAPIReferences(t *testing.T) {
	t.Parallel()
	var file struct {
		Components map[string]map[string]any `json:"components"`
	}
	require.NoError(t, json.Unmarshal(api.OpenAPI(), &file))
	references := regexp.MustCompile(`"\$ref":\s*"([^"]*)"`).FindAllStringSubmatch(string(api.OpenAPI()), -1)
	require.NotEmpty(t, references)
	for _, reference := range references {
		kind, name, _ := strings.Cut(strings.TrimPrefix(reference[1], "#/components/"), "/")
		require.Contains(t, file.Components[kind], name, reference[1])
	}
}

func TestFailsafe(t *testing.T) {
	t.Parallel()
	require.JSONEq(t, `{"a":"http://a:8008"}`, send(fullHandler(t, newTestStore(t)), http.MethodGet, "/failsafe", "").body)
}
