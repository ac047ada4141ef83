package pgctl_test

import (
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// unstartableParameters are parameters that are individually valid but prevent PostgreSQL from
// starting.
var unstartableParameters = []struct {
	parameters map[string]string
	want       string
}{
	{map[string]string{"min_wal_size": "2MB"}, `"min_wal_size" must be at least twice "wal_segment_size": correct Parameters`},
	{map[string]string{"max_connections": "5", "superuser_reserved_connections": "7"}, "superuser_reserved_connections (7) must be less than max_connections (5)"},
	{map[string]string{"shared_preload_libraries": "auto_explain, none"}, `could not access file "none"`},
	{map[string]string{"session_preload_libraries": "none"}, "remove it from shared_preload_libraries"},
	{map[string]string{"ssl": "on", "ssl_cert_file": "/none/cert.pem"}, "check the ssl_* parameters"},
}

// TestParametersThatDoNotStart verifies that both Check, even without data, and Reconfigure reject
// such parameters before a server is started with them.
func TestParametersThatDoNotStart(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	cfg := validConfig(t)
	if version, err := pgctl.Version(cfg.BinDir); err != nil || version < 150000 {
		testbed.Skipf(t, "PostgreSQL %s does not support a trial start", strconv.Itoa(version))
	}
	for _, tc := range unstartableParameters {
		cfg.Parameters = tc.parameters
		err := pgctl.Check(cfg)
		requireFault(t, err, pg.ErrParameter, cfg.BinDir)
		require.ErrorContains(t, err, tc.want)
	}
	cfg.Parameters = map[string]string{"ssl": "on", "shared_preload_libraries": "auto_explain", "session_preload_libraries": "auto_explain"}
	require.NoError(t, pgctl.Check(cfg), "a certificate with a relative path may arrive with the data")

	a := newPrimary(t, "a", fullSegments)
	for _, tc := range unstartableParameters {
		err := a.Reconfigure(a.ctx(), pgctl.Settings{Parameters: tc.parameters})
		require.ErrorIs(t, err, pg.ErrParameter)
		require.ErrorContains(t, err, tc.want)
	}
	require.Equal(t, "80MB", a.sql("SHOW min_wal_size"))
}
