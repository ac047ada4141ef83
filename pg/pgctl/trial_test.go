package pgctl_test

import (
	"maps"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/bindir"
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
	{map[string]string{"min_wal_size": "2MB"}, `"min_wal_size" must be at least twice "wal_segment_size": correct Config.Parameters`},
	{map[string]string{"max_connections": "5", "superuser_reserved_connections": "7"}, "must be less than"},
	{map[string]string{"shared_preload_libraries": "auto_explain, none"}, `could not access file "none"`},
	{map[string]string{"session_preload_libraries": "none"}, "remove it from shared_preload_libraries"},
	{map[string]string{"ssl": "on", "ssl_cert_file": "/none/cert.pem"}, "check the ssl_* parameters"},
	{map[string]string{"huge_pages": "on", "shared_buffers": "4TB"}, "vm.nr_hugepages"},
	{map[string]string{"unix_socket_group": "no-such-group"}, `group "no-such-group" does not exist`},
	{map[string]string{"ssl": "on", "unix_socket_group": "no-such-group"}, `group "no-such-group" does not exist`},
	{map[string]string{"logging_collector": "on", "log_directory": "/none/log"}, "/none/log is not writable"},
}

// TestParametersThatDoNotStart verifies that both Check, even without data, and Reconfigure reject
// such parameters before a server is started with them.
func TestParametersThatDoNotStart(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	cfg := validConfig(t)
	if version, err := bindir.Version(cfg.BinDir); err != nil || version < 150000 {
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

	// The trial must include postgresql.conf, and must not touch the files of the real server.
	pidFile := filepath.Join(a.cfg.StateDir, "external.pid")
	a.place(pidFile, "1")
	a.append("postgresql.conf", "external_pid_file = '"+pidFile+"'\nlog_directory = '/none/log'\n")
	require.NoError(t, pgctl.Check(a.cfg))
	require.FileExists(t, pidFile)
	require.ErrorIs(t, a.Reconfigure(a.ctx(), pgctl.Settings{Parameters: map[string]string{"logging_collector": "on"}}), pg.ErrParameter)
}

// startupValues lists unusual values for each parameter that PostgreSQL applies only at startup.
const startupValues = `SELECT string_agg(name || '=' || value, ' ' ORDER BY name, value) FROM pg_settings, unnest(CASE vartype
 WHEN 'bool' THEN '{on,off}' WHEN 'enum' THEN enumvals WHEN 'string' THEN '{/none/x}' ELSE ARRAY[min_val] END) value
 WHERE context = 'postmaster' AND value <> setting`

// TestTrialPredictsStart compares the verdict of the trial with a real start, for every parameter
// that the installed version of PostgreSQL applies at startup.
func TestTrialPredictsStart(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	if version, err := bindir.Version(a.cfg.BinDir); err != nil || version < 150000 {
		testbed.Skipf(t, "PostgreSQL %s does not support a trial start", strconv.Itoa(version))
	}
	usual := a.cfg.Parameters
	for setting := range strings.FieldsSeq(a.sql(startupValues)) {
		name, value, _ := strings.Cut(setting, "=")
		a.cfg.Parameters = maps.Clone(usual)
		a.cfg.Parameters[name] = value
		verdict := pgctl.Check(a.cfg)
		if verdict != nil && !strings.Contains(verdict.Error(), "would not start") {
			continue // The value is invalid in itself.
		}
		require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
		require.NoError(t, a.Close())
		a.open()
		err := a.StartPrimary(a.ctx(), warrant{}, pg.SyncSetting{})
		t.Logf("%s: %v", setting, verdict)
		assert.Equal(t, err == nil, verdict == nil, "%s: the trial returned %v, but the start returned %v", setting, verdict, err)
	}
}

// BenchmarkCheck validates many custom parameters, which PostgreSQL 15 reads in quadratic time.
func BenchmarkCheck(b *testing.B) {
	a := newNode(b, "a")
	a.initialize()
	for _, count := range []int{100, 1000, 3000, 9000} {
		for i := range count {
			a.cfg.Parameters["app.p"+strconv.Itoa(i)] = "x"
		}
		b.Run(strconv.Itoa(count), func(b *testing.B) {
			for b.Loop() {
				require.NoError(b, pgctl.Check(a.cfg))
			}
		})
	}
}
