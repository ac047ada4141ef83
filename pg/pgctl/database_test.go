package pgctl_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

func TestControllerDatabaseIsDropped(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", withTemplates, func(cfg *pgctl.Config) { cfg.Timeouts().Statement = testTimeout / 3 })
	b := newStandby(t, "b", a)
	administer := func(statement string) {
		t.Helper()
		conn, err := pgconn.Connect(a.ctx(), fmt.Sprintf("host=%s port=%d user=postgres dbname=template1 sslmode=disable", a.cfg.StateDir, a.cfg.Port))
		require.NoError(t, err)
		defer conn.Close(a.ctx()) //nolint:errcheck // a failed close loses no data
		_, err = conn.Exec(a.ctx(), statement).ReadAll()
		require.NoError(t, err)
	}
	administer("DROP DATABASE postgres WITH (FORCE)")
	a.await("a self-check", func() bool { return a.SelfCheck(a.ctx()) == nil })
	require.True(t, a.status().IsPrimary())
	a.await("a report", func() bool { return errors.Is(a.KeepAccess(a.ctx()), pg.ErrReplicationRole) })
	administer("CREATE DATABASE shop") // the controller keeps no session in the template
	flushed := a.status().Flushed
	b.await("replay", func() bool { return b.status().Replayed >= flushed })

	require.NoError(t, a.Stop(a.ctx(), pg.StopImmediate))
	require.NoError(t, b.Stop(b.ctx(), pg.StopFast))
	require.NoError(t, b.Fence(b.ctx()))
	_, err := b.Promote(b.ctx(), warrant{}, 2, pg.Position{})
	require.NoError(t, err)
	_, err = a.Identify(a.ctx(), b.up("a"))
	require.NoError(t, err, "following needs no database")
	require.Error(t, a.TryAccess(a.ctx(), b.up("a"), true))
	require.NoError(t, b.KeepAccess(b.ctx()))
	require.NoError(t, a.TryAccess(a.ctx(), b.up("a"), true))
}
