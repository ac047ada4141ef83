package main

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/hatest"
)

func TestLostPrimaryIsReported(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := hatest.NewFixture(hatest.FixtureConfig{})
		defer f.Close()
		store := f.Store.Client("fleet")
		var out strings.Builder
		returned := make(chan error)
		go func() { returned <- run(t.Context(), admin.Target{Store: store, Clock: f.Clock}, &out) }()
		f.Advance(time.Second)
		f.Crash("a")
		f.Advance(time.Minute)
		require.NoError(t, store.Close())
		require.ErrorIs(t, <-returned, dcs.ErrClosed)
		require.Equal(t, `fixture: appeared: accepting, healthy
all clusters are up to date
fixture: leader_lost
fixture: health_changed: nobody, degraded, no_writes, node_down
`, out.String())
	})
}
