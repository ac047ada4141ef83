package cli

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/memory"
	"github.com/pghad/pghad/internal/app/config"
)

// silentServers is a store whose first few requests time out.
type silentServers struct {
	dcs.Store
	silent int
}

func (s *silentServers) List(ctx context.Context, prefix string) ([]dcs.KV, error) {
	if s.silent--; s.silent >= 0 {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return s.Store.List(ctx, prefix)
}

// TestRecordsTriesEachEndpoint verifies that the records can be read as long as one store endpoint
// responds.
func TestRecordsTriesEachEndpoint(t *testing.T) {
	t.Parallel()
	cluster := memory.New(memory.Config{})
	t.Cleanup(cluster.Close)
	cfg := &config.Config{Namespace: "service", Cluster: "orders"}
	cfg.DCS.Endpoints, cfg.Timing.Request = []string{"http://n1", "http://n2", "http://n3"}, 10*time.Millisecond
	_, err := (&client{cfg: cfg, store: &silentServers{cluster.Client("a"), 2}}).records(t.Context())
	require.NoError(t, err)
	_, err = (&client{cfg: cfg, store: &silentServers{cluster.Client("a"), 3}}).records(t.Context())
	require.ErrorContains(t, err, "http://n1, http://n2, http://n3")
}

// TestStoreError verifies that the message contains the root cause without its wrappers, and a hint
// that fits the type of store.
func TestStoreError(t *testing.T) {
	t.Parallel()
	c := &client{cfg: &config.Config{Cluster: "orders", DCS: config.DCS{Type: config.StoreKubernetes}}}
	refused := errors.New(`list /service/orders/: deadline (latest error: desc = "transport: Error while dialing: dial tcp 10.0.0.1:443: connect: connection refused")`)
	require.EqualError(t, c.storeError(t.Context(), refused), "could not read cluster orders from kubernetes: dial tcp 10.0.0.1:443: connect: connection refused; check that it is running and reachable from this host")
	require.ErrorIs(t, c.storeError(t.Context(), refused), refused)
	require.ErrorContains(t, c.storeError(t.Context(), errors.New("proxyconnect tcp: dial tcp 10.0.0.9:3128: i/o timeout")), "https_proxy")
	require.EqualError(t, c.storeError(t.Context(), dcs.ErrDenied), "could not read cluster orders from kubernetes: "+dcs.ErrDenied.Error())
}
