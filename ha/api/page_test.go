package api_test

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/internal/stored"
)

// nodeWithoutRecords is a node that has not read any records.
type nodeWithoutRecords struct{}

func (nodeWithoutRecords) Promise(context.Context, ha.PromiseRequest) (ha.Promise, error) {
	return ha.Promise{}, nil
}

func (nodeWithoutRecords) Cluster() (string, *stored.Cluster, time.Time) {
	return "orders", nil, time.Time{}
}

// getWithExplainer sends a GET request to a Handler with the given Explainer.
func getWithExplainer(t *testing.T, explain api.Explainer, path, accept string) (status int, header http.Header, text string) {
	t.Helper()
	handler, err := api.NewHandler(api.HandlerConfig{Promiser: nodeWithoutRecords{}, Cluster: nodeWithoutRecords{}, Feed: api.NewFeed(), Explain: explain})
	require.NoError(t, err)
	defer handler.Close()
	server := httptest.NewServer(handler)
	defer server.Close()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, server.URL+path, http.NoBody)
	require.NoError(t, err)
	request.Header.Set("Accept", accept)
	response, err := server.Client().Do(request)
	require.NoError(t, err)
	defer func() { require.NoError(t, response.Body.Close()) }()
	body, err := io.ReadAll(response.Body)
	require.NoError(t, err)
	return response.StatusCode, response.Header, string(body)
}

// TestPageIsSelfContained verifies that the web UI loads nothing from other sites, that its policy
// forbids doing so, and that it never inserts HTML.
func TestPageIsSelfContained(t *testing.T) {
	t.Parallel()
	explain := func() (any, string) { return nil, "" }
	kinds := map[string]string{"/ui": "text/html", "/ui/": "text/html", "/ui/page.css": "text/css"}
	scripts, err := filepath.Glob("page/*.js")
	require.NoError(t, err)
	require.NotEmpty(t, scripts)
	for _, script := range scripts {
		kinds["/ui/"+filepath.Base(script)] = "javascript"
	}
	for path, kind := range kinds {
		status, header, text := getWithExplainer(t, explain, path, "*/*")
		require.Equal(t, http.StatusOK, status, path)
		require.Contains(t, header.Get("Content-Type"), kind)
		require.Contains(t, header.Get("Content-Security-Policy"), "default-src 'none'")
		text = strings.Replace(text, "https://github.com/pghad/pghad/blob/main/docs/runbooks.md", "", 1) // only a link
		require.NotRegexp(t, `https?://|innerHTML|insertAdjacent|document\.write`, text, path)
	}
}

func TestWhy(t *testing.T) {
	t.Parallel()
	explain := func() (any, string) { return map[string]string{"verdict": "a leads"}, "a leads\n" }
	status, header, text := getWithExplainer(t, explain, "/why", "*/*")
	require.Equal(t, http.StatusOK, status)
	require.Contains(t, header.Get("Content-Type"), "text/plain")
	require.Equal(t, "a leads\n", text)
	_, header, text = getWithExplainer(t, explain, "/why", "application/json")
	require.Contains(t, header.Get("Content-Type"), "application/json")
	require.JSONEq(t, `{"verdict": "a leads"}`, text)
	status, _, text = getWithExplainer(t, func() (any, string) { return nil, "" }, "/why", "*/*")
	require.Equal(t, http.StatusServiceUnavailable, status)
	require.Contains(t, text, "have not been read yet")
}
