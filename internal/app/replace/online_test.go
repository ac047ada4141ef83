package replace

import (
	"context"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/internal/stored"
)

func TestChooseKeeper(t *testing.T) {
	t.Parallel()
	nodes := map[string]Readiness{"a": {Reuse: reuseLink}, "b": {Reuse: reuseLink}, "xfs": {Reuse: reuseReflink}}
	for _, c := range []struct {
		received, replayed, keeper string
		reused                     bool
	}{
		{"a b", "a b", "a", true},
		{"a b", "a", "b", true},
		{"a cloned", "a cloned", "cloned", true},
		{"xfs", "xfs", "xfs", true},
		{"a", "a", "a", false},
		{"a b", "", "a", false},
		{"", "", "", false},
	} {
		keeper, reused := chooseKeeper(strings.Fields(c.received), strings.Fields(c.replayed), nodes)
		require.Equal(t, []any{c.keeper, c.reused}, []any{keeper, reused}, "%+v", c)
	}
}

// TestOnlyThePrimaryHoldsOffFailovers verifies that the lock of a replaced primary has no effect.
func TestOnlyThePrimaryHoldsOffFailovers(t *testing.T) {
	t.Parallel()
	var now stored.Cluster
	require.Empty(t, refuseDuringReplacement(now.Summary()))
	now.ReplacementLock.Holder, now.Quorum.Value.Primary.Node = "a", "a"
	require.NotEmpty(t, refuseDuringReplacement(now.Summary()))
	now.Quorum.Value.Primary.Node = "b"
	require.Empty(t, refuseDuringReplacement(now.Summary()))
}

func TestProgramKeepsItsRoutes(t *testing.T) {
	t.Parallel()
	cfg := api.HandlerConfig{Routes: map[string]http.Handler{"PUT /upgrade": http.NotFoundHandler()}}
	require.NoError(t, (&Run{}).AddRoutes(&cfg))
	require.Equal(t, []string{"POST /restore", "PUT /upgrade"}, slices.Sorted(maps.Keys(cfg.Routes)))
}

func TestInvalidUpgradeOrders(t *testing.T) {
	t.Parallel()
	o := &Run{lifetime: t.Context(), rehearsed: UpgradeOrder{To: 18, Term: 4}}
	for body, status := range map[string]int{
		``:                                http.StatusBadRequest,
		`{}`:                              http.StatusBadRequest,
		`{"to": 18, "bin_dir": "/tmp"}`:   http.StatusBadRequest,
		`{"to": 18, "max_pause": "-10s"}`: http.StatusBadRequest,
		`{"to": 18, "to": 19}`:            http.StatusBadRequest,
		`{"to": 18} {"to": 19}`:           http.StatusBadRequest,
		`{"to": 18, "term": 3}`:           http.StatusPreconditionFailed,
		`{"to": 19, "term": 4}`:           http.StatusPreconditionFailed,
	} {
		response := httptest.NewRecorder()
		orderRoute(o, o.upgrade).ServeHTTP(response, httptest.NewRequestWithContext(t.Context(), http.MethodPost, UpgradePath, strings.NewReader(body)))
		require.Equal(t, status, response.Code, body)
		require.Contains(t, response.Body.String(), `"outcome":"refused"`)
	}
}

func TestOutcomeOfAFailedOrder(t *testing.T) {
	t.Parallel()
	for failure, outcome := range map[error]string{
		dcs.ErrAmbiguous: "unknown",
		dcs.ErrConflict:  "failed", // earlier steps may have changed something
	} {
		route := orderRoute(&Run{lifetime: t.Context()}, func(context.Context, UpgradeOrder) (any, error) { return nil, failure })
		response := httptest.NewRecorder()
		route.ServeHTTP(response, httptest.NewRequestWithContext(t.Context(), http.MethodPost, UpgradePath, strings.NewReader("{}")))
		require.Equal(t, http.StatusInternalServerError, response.Code)
		require.Contains(t, response.Body.String(), `"outcome":"`+outcome+`"`)
	}
}
