package api_test

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/api"
)

func TestCustomRoutes(t *testing.T) {
	t.Parallel()
	teapot := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusTeapot) })
	h := newHandler(t, api.HandlerConfig{Promiser: member(nil), Routes: map[string]http.Handler{"GET /app": teapot, "PUT /app": teapot}})
	require.Equal(t, http.StatusTeapot, do(h, request(http.MethodPut, "/app", "")).Code)
	require.Equal(t, http.StatusMethodNotAllowed, do(h, request(http.MethodPost, "/app", "")).Code)

	for pattern, handler := range map[string]http.Handler{
		"/app": teapot, "get /app": teapot, "GET app": teapot, "GET /app/{id}": teapot, "GET /peer/promise": teapot, "GET /app": nil,
	} {
		_, err := api.NewHandler(api.HandlerConfig{Promiser: member(nil), Routes: map[string]http.Handler{pattern: handler}})
		require.ErrorContains(t, err, pattern)
	}
}
