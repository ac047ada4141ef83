package pgctl_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
)

func TestRecloneWithoutOwnConfigurationKeepsTheSources(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	b := newStandby(t, "b", a)
	require.NoError(t, b.Stop(b.ctx(), pg.StopFast))
	const line = "work_mem = 17MB\n"
	require.NoError(t, os.WriteFile(filepath.Join(a.cfg.DataDir, "postgresql.conf"), []byte(line), 0o600))
	path := filepath.Join(b.cfg.DataDir, "postgresql.conf")
	require.NoError(t, os.Remove(path))
	_, err := b.Clone(b.ctx(), a.up("b"))
	require.NoError(t, err)
	text, err := os.ReadFile(path)
	require.NoError(t, err)
	require.Contains(t, string(text), line)
}
