package daemon

import (
	"io"
	"log/slog"
	"net/http"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
)

// TestMetricsAreServed verifies that /metrics includes the node's metrics and the process metrics.
func TestMetricsAreServed(t *testing.T) {
	t.Parallel()
	server := openTestAPI(t, "127.0.0.1")
	node := prometheus.NewGauge(prometheus.GaugeOpts{Name: "pghad_something"})
	require.NoError(t, server.serve(follower{}, withMetrics(slog.New(slog.DiscardHandler), node)))

	response, err := http.Get(server.address() + "/metrics")
	require.NoError(t, err)
	defer response.Body.Close() //nolint:errcheck // read only
	body, err := io.ReadAll(response.Body)
	require.NoError(t, err)
	require.Equal(t, http.StatusOK, response.StatusCode)
	for _, metric := range []string{"\npghad_something 0\n", "\nprocess_start_time_seconds ", "\ngo_goroutines "} {
		require.Contains(t, string(body), metric)
	}
}
