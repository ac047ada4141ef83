package httpcommand_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/internal/httpcommand"
)

// post sends a request, and returns the status and the error fields of the response.
func post(t *testing.T, route httpcommand.Route, body string) (int, httpcommand.Failure) {
	t.Helper()
	w := httptest.NewRecorder()
	route.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/command?page=2", strings.NewReader(body)))
	var failure httpcommand.Failure
	require.NoError(t, json.Unmarshal(w.Body.Bytes(), &failure))
	return w.Code, failure
}

func TestRequestBodies(t *testing.T) {
	t.Parallel()
	route := httpcommand.Route{Lifetime: t.Context()}
	route.Execute = func(_ context.Context, r httpcommand.Request) (httpcommand.Result, error) {
		require.Equal(t, "2", r.Query.Get("page"))
		var body struct {
			To int `json:"to"`
		}
		err := r.Decode(&body)
		return httpcommand.OK(body), err
	}
	largest := strings.Repeat(" ", 16<<10-2) + "{}"
	for body, want := range map[string]int{
		``:                  http.StatusOK,
		`{"to":18}`:         http.StatusOK,
		largest:             http.StatusOK,
		largest + " ":       http.StatusRequestEntityTooLarge,
		`{"to":18,"to":19}`: http.StatusBadRequest,
		`{"from":17}`:       http.StatusBadRequest,
		`{"to":18} {}`:      http.StatusBadRequest,
		`null`:              http.StatusBadRequest,
	} {
		status, _ := post(t, route, body)
		require.Equal(t, want, status, strings.TrimSpace(body))
	}
}

func TestOutcomes(t *testing.T) {
	t.Parallel()
	multiStep := httpcommand.Route{MultiStep: true, FailureStatus: http.StatusInternalServerError}
	for _, c := range []struct {
		route   httpcommand.Route
		err     error
		status  int
		outcome httpcommand.Outcome
	}{
		{err: errors.New("disk error"), status: 503, outcome: httpcommand.Failed},
		{err: admin.ErrRefused, status: 412, outcome: httpcommand.Refused},
		{err: dcs.ErrAmbiguous, status: 503, outcome: httpcommand.Unknown},
		{err: dcs.ErrConflict, status: 409, outcome: httpcommand.Refused},
		{err: dcs.ErrUnavailable, status: 503, outcome: httpcommand.Refused},
		{err: httpcommand.Refuse(404, "not scheduled"), status: 404, outcome: httpcommand.Refused},
		{httpcommand.Route{RefusalStatus: 409}, admin.ErrRefused, 409, httpcommand.Refused},
		{multiStep, admin.ErrRefused, 412, httpcommand.Refused},
		{multiStep, dcs.ErrAmbiguous, 500, httpcommand.Unknown},
		{multiStep, dcs.ErrConflict, 500, httpcommand.Failed},
		{multiStep, dcs.ErrUnavailable, 500, httpcommand.Failed},
	} {
		c.route.Lifetime = t.Context()
		c.route.Execute = func(context.Context, httpcommand.Request) (httpcommand.Result, error) {
			return httpcommand.Result{}, fmt.Errorf("command: %w", c.err)
		}
		status, failure := post(t, c.route, "")
		require.Equal(t, c.status, status, "%v", c.err)
		require.Equal(t, c.outcome, failure.Outcome, "%v", c.err)
	}
}

func TestSlotsAndLifetime(t *testing.T) {
	t.Parallel()
	lifetime, shutDown := context.WithCancel(t.Context())
	defer shutDown()
	route := httpcommand.Route{Lifetime: lifetime, Slots: make(chan struct{}, 1)}
	route.Execute = func(ctx context.Context, _ httpcommand.Request) (httpcommand.Result, error) {
		status, _ := post(t, route, "")
		require.Equal(t, http.StatusServiceUnavailable, status, "this command holds the only slot")
		shutDown()
		<-ctx.Done()
		return httpcommand.Result{}, context.Cause(ctx)
	}
	_, failure := post(t, route, "")
	require.Equal(t, httpcommand.Failed, failure.Outcome)
	require.Empty(t, route.Slots)
}
