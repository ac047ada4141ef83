package daemon

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/internal/app/replace"
)

func TestOpenAPIHasTheAgentsRoutes(t *testing.T) {
	t.Parallel()
	var cfg api.HandlerConfig
	require.NoError(t, new(replace.Run).AddRoutes(&cfg))
	require.NoError(t, withServerRoutes(t.Context(), nil, nil, true)(&cfg))
	var file struct {
		Paths map[string]map[string]struct {
			Tags []string `json:"tags"`
		} `json:"paths"`
	}
	require.NoError(t, json.Unmarshal(api.OpenAPI(), &file))
	var described []string
	for path, operations := range file.Paths {
		for method, operation := range operations {
			if slices.Contains(operation.Tags, "daemon") {
				described = append(described, strings.ToUpper(method)+" "+path)
			}
		}
	}
	require.ElementsMatch(t, slices.Collect(maps.Keys(cfg.Routes)), described)
}
