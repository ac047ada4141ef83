package metrics

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/timectx"
)

// stubStore is a store whose results the test controls.
type stubStore struct {
	dcs.Store

	answer func(context.Context) error
}

func (s *stubStore) Get(ctx context.Context, _ string) (dcs.KV, error) {
	return dcs.KV{}, s.answer(ctx)
}

func (s *stubStore) List(ctx context.Context, _ string) ([]dcs.KV, error) { return nil, s.answer(ctx) }

func (s *stubStore) Commit(ctx context.Context, _ dcs.Txn) (dcs.Revision, error) {
	return 7, s.answer(ctx)
}

func (s *stubStore) NewSession(ctx context.Context, _ time.Duration) (dcs.Session, error) {
	return &session{stubStore: s}, s.answer(ctx)
}

type session struct {
	dcs.Session

	stubStore *stubStore
}

func (s *session) Renew(ctx context.Context) error { return s.stubStore.answer(ctx) }
func (s *session) Close(ctx context.Context) error { return s.stubStore.answer(ctx) }

type provingSession struct{ *session }

func (s provingSession) RenewIf(ctx context.Context, _ []dcs.Guard) error {
	return s.stubStore.answer(ctx)
}

type proving struct{ *stubStore }

func (s proving) NewSession(context.Context, time.Duration) (dcs.Session, error) {
	return provingSession{&session{stubStore: s.stubStore}}, nil
}

// TestStoreErrors verifies that failures and timeouts count as errors, but that regular results and
// canceled requests do not.
func TestStoreErrors(t *testing.T) {
	t.Parallel()
	clk := clock.NewMock()
	slow := func(ctx context.Context) error {
		clk.Add(2 * time.Second)
		<-ctx.Done() // the mock runs timer functions asynchronously
		return context.Cause(ctx)
	}
	given := func(err error) func(context.Context) error { return func(context.Context) error { return err } }
	for name, test := range map[string]struct {
		answer           func(context.Context) error
		canceled         bool
		requests, errors float64
	}{
		"success":       {given(nil), false, 1, 0},
		"no such key":   {given(fmt.Errorf("get: %w", dcs.ErrNotFound)), false, 1, 0},
		"a guard":       {given(dcs.ErrConflict), false, 1, 0},
		"unavailable":   {given(dcs.ErrUnavailable), false, 1, 1},
		"access denied": {given(dcs.ErrDenied), false, 1, 1},
		"unknown":       {given(dcs.ErrAmbiguous), false, 1, 1},
		"timeout":       {slow, false, 1, 1},
		"canceled":      {slow, true, 0, 0},
	} {
		counts := newCounts(clk, nil)
		store := measuredStore{&stubStore{answer: test.answer}, counts}
		ctx, cancel := timectx.With(t.Context(), clk, time.Second, "a request")
		if test.canceled {
			cancel()
		}
		_, err := store.Get(ctx, "/key")
		require.Equal(t, test.answer(ctx), err, name)
		_, _ = store.List(ctx, "/")
		_, _ = store.Commit(ctx, dcs.Txn{})
		session, err := store.NewSession(ctx, time.Second)
		if err == nil {
			_ = session.Renew(ctx)
			_ = session.Close(ctx)
		}
		cancel()

		registry := prometheus.NewPedanticRegistry()
		registry.MustRegister(counts.storeSeconds, counts.storeErrors)
		families, err := registry.Gather()
		require.NoError(t, err)
		got := values(families)
		for _, operation := range operations {
			if session == nil && (operation == opRenew || operation == opClose) {
				continue // no session was opened
			}
			require.InDelta(t, test.requests, got["pghad_store_request_duration_seconds,operation="+operation], 0, "%s: %s", name, operation)
			require.InDelta(t, test.errors, got["pghad_store_errors_total,operation="+operation], 0, "%s: %s", name, operation)
		}
	}
}

// TestSessionKeepsProver verifies that a measured session implements dcs.Prover exactly if the
// underlying session does.
func TestSessionKeepsProver(t *testing.T) {
	t.Parallel()
	counts := newCounts(clock.NewMock(), nil)
	store := &stubStore{answer: func(context.Context) error { return nil }}
	plain, err := measuredStore{store, counts}.NewSession(t.Context(), time.Second)
	require.NoError(t, err)
	_, proves := plain.(dcs.Prover)
	require.False(t, proves)
	able, err := measuredStore{proving{store}, counts}.NewSession(t.Context(), time.Second)
	require.NoError(t, err)
	prover, proves := able.(dcs.Prover)
	require.True(t, proves)
	require.NoError(t, prover.RenewIf(t.Context(), nil))
}

type exposedStore struct{ dcs.Store }

func (exposedStore) Exposure() error { return errors.New("no login") }

func TestMeasureKeepsExposure(t *testing.T) {
	t.Parallel()
	collector := NewCollector("orders", "a")
	require.Error(t, dcs.Exposure(collector.Measure(exposedStore{})))
	require.NoError(t, dcs.Exposure(collector.Measure(&stubStore{})))
}
