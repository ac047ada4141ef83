package preflight

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/warn"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// watchChecks runs a Watch with the given checks for a duration of simulated time, and returns
// its last warnings and how often they have changed. The agent logs every change.
func watchChecks(t *testing.T, cfg *config.Config, duration time.Duration, checks ...check) (last []pg.Warning, changes int) {
	t.Helper()
	watch := NewWatch(cfg, func() *config.Config { return cfg }, nil, nil)
	watch.checks = checks
	defer watch.Close()
	for end := time.Now().Add(duration); time.Now().Before(end); time.Sleep(WatchInterval) {
		ctx, cancel := context.WithTimeout(t.Context(), WatchInterval)
		found, err := watch.Warnings(ctx)
		cancel()
		if err == nil && !slices.Equal(found, last) {
			last = found
			changes++
		}
	}
	return last, changes
}

func TestStartWatchHasABoundedCost(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	key := filepath.Join(dir, "key")
	cfg := load(t, dir, "PGHAD_POSTGRES_DATA_DIR=", "PGHAD_WITNESS_ENABLED=true", "PGHAD_POSTGRES_STATE_DIR="+dir,
		"PGHAD_POSTGRES_PARAMETERS={ssl_key_file: "+key+"}")
	hang := make(chan struct{})
	failure := errors.New("failed")
	for name, c := range map[string]struct {
		repeat     repeatRule
		run        func(attempt int64) error
		least, max int64
		warns      bool
	}{
		"not repeated": {never, func(int64) error { return failure }, 0, 0, false},
		"passes":       {onChange, func(int64) error { return nil }, 1, 1, false},
		"fails":        {onChange, func(int64) error { return failure }, 12, 20, true},
		"cheap":        {always, func(int64) error { return failure }, 350, 360, true},
		"hangs":        {always, func(int64) error { <-hang; return nil }, 1, 1, true},
		"fails once": {onChange, func(attempt int64) error {
			if attempt == 1 {
				return failure
			}
			return nil
		}, 2, 2, false},
		"input changes": {onChange, func(int64) error {
			if _, err := os.Stat(key); err == nil {
				return nil
			}
			return os.WriteFile(key, nil, 0o600)
		}, 2, 2, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			hang = make(chan struct{})
			defer close(hang)
			var runs atomic.Int64
			counted := check{repeat: c.repeat, run: func(*inspection, context.Context) ([]config.Problem, error) { return nil, c.run(runs.Add(1)) }}
			warnings, changes := watchChecks(t, cfg, time.Hour, counted)
			require.Equal(t, c.warns, len(warnings) == 1, name)
			require.Len(t, warnings, changes, "%s: only a lasting problem is reported, and only once", name)
			require.GreaterOrEqual(t, runs.Load(), c.least, name)
			require.LessOrEqual(t, runs.Load(), c.max, name)
		})
	}
}

func TestConfigurationFromAPipeIsNotReread(t *testing.T) {
	t.Parallel()
	cfg := load(t, t.TempDir())
	read := func() (*config.Config, error) { return cfg, nil }
	require.NotNil(t, NewWatch(cfg, nil, read, nil).read)
	cfg.API.PasswordFile = filepath.Join(t.TempDir(), "pipe")
	require.NoError(t, syscall.Mkfifo(cfg.API.PasswordFile, 0o600))
	require.Nil(t, NewWatch(cfg, nil, read, nil).read)
}

// TestStartWatchFindsEachCause damages the files of a node in one way after another, and repairs
// them again.
func TestStartWatchFindsEachCause(t *testing.T) {
	prove.OnlyExhaustive(t)
	t.Parallel()
	testbed.NeedPostgres(t)
	testbed.ProvideModule(t)
	dir := testbed.Dir(t)
	at := func(name string) string { return filepath.Join(dir, name) }
	installed, err := pgctl.FindBinDir()
	require.NoError(t, err)
	require.NoError(t, os.Mkdir(at("bin"), 0o755))
	for _, name := range []string{"postgres", "initdb", "pg_rewind", "pg_basebackup"} {
		require.NoError(t, os.Symlink(filepath.Join(installed, name), at("bin/"+name)))
	}
	require.NoError(t, os.Mkdir(at("logs"), 0o755))
	require.NoError(t, os.WriteFile(at("password"), []byte("secret"), 0o600))
	require.NoError(t, os.Symlink("/bin/true", at("archiver")))
	api, err := testbed.NewCertificate(t.TempDir())
	require.NoError(t, err)
	replication, err := testbed.NewCertificate(t.TempDir())
	require.NoError(t, err)
	require.NoError(t, os.Chmod(replication.Key, 0o600))
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, taken.Close()) })
	ports, err := testbed.FreePorts(2)
	require.NoError(t, err)
	serverPort, apiAddress := fmt.Sprintf("port: %d", ports[0]), fmt.Sprintf("127.0.0.1:%d", ports[1])
	text := fmt.Sprintf(`cluster: orders
node: a
dcs: {endpoints: [%q]}
timing: {ttl: 1m, renew: 20s, request: 20s, election_timeout: 1m}
api: {listen: %q, tls: {cert_file: %s, key_file: %s, ca_file: %s}}
postgres:
  data_dir: %s
  state_dir: %s
  bin_dir: %s
  log: %s
  listen: [127.0.0.1]
  %s
  parameters: {work_mem: 5MB}
  archive: {command: "%s %%p"}
  replication: {password_file: %s, sslmode: verify-ca, sslcert: %s, sslkey: %s, sslrootcert: %s}
`, testbed.StartEtcd(t).Endpoints()[0], apiAddress, api.Cert, api.Key, api.CA, at("data"), at("state"), at("bin"), at("logs/server.log"),
		serverPort, at("archiver"), at("password"), replication.Cert, replication.Key, replication.CA)
	require.NoError(t, os.WriteFile(at("pghad.yaml"), []byte(text), 0o600))
	read := func() (*config.Config, error) { return config.Load(config.Options{File: at("pghad.yaml")}) }
	cfg, err := read()
	require.NoError(t, err)
	plain := localnode.LocalServer(load(t, dir, "PGHAD_POSTGRES_STATE_DIR="+at("state"), "PGHAD_POSTGRES_"+strings.ToUpper(strings.Replace(serverPort, ": ", "=", 1))))
	controller, err := pgctl.New(plain)
	require.NoError(t, err)
	require.NoError(t, controller.Init(t.Context()))
	require.NoError(t, controller.Stop(t.Context(), pg.StopFast))
	require.NoError(t, controller.Close())
	require.NoError(t, os.WriteFile(at("state/state.json"), []byte("{}"), 0o600))

	// Each damage returns its repair.
	replace := func(path, before, after string) func() error {
		original, err := os.ReadFile(path)
		require.NoError(t, err)
		require.Contains(t, string(original), before)
		require.NoError(t, os.WriteFile(path, []byte(strings.Replace(string(original), before, after, 1)), 0o600))
		return func() error { return os.WriteFile(path, original, 0o600) }
	}
	edit := func(before, after string) func() func() error {
		return func() func() error { return replace(at("pghad.yaml"), before, after) }
	}
	remove := func(path string) func() func() error {
		return func() func() error {
			require.NoError(t, os.Rename(path, path+".gone"))
			return func() error { return os.Rename(path+".gone", path) }
		}
	}
	chmod := func(path string, wrong, right os.FileMode) func() func() error {
		return func() func() error {
			require.NoError(t, os.Chmod(path, wrong))
			return func() error { return os.Chmod(path, right) }
		}
	}
	open := func(ctx context.Context, cfg *config.Config, logger *slog.Logger) (dcs.Store, func(), error) {
		store, err := stores.Open(ctx, cfg, logger)
		return store, func() { require.NoError(t, store.Close()) }, err
	}
	watch := NewWatch(cfg, func() *config.Config { return cfg }, read, open)
	require.Empty(t, watch.runRound(t.Context()))
	require.Empty(t, watch.runRound(t.Context()))
	const fails = "cannot_start"
	for name, c := range map[string]struct {
		damage func() (repair func() error)
		code   string
	}{
		"harmless change":      {edit("5MB", "6MB"), ""},
		"syntax error":         {edit("node: a", "node: [a"), fails},
		"unknown key":          {edit("node: a", "node: a\nnode_name: a"), fails},
		"invalid parameter":    {edit("5MB", "five"), fails},
		"another cluster":      {edit("orders", "billing"), fails},
		"another data_dir":     {edit(at("data"), at("empty")), fails},
		"another state_dir":    {edit(at("state"), at("empty")), fails},
		"another address":      {edit("[127.0.0.1]", "[192.0.2.1]"), fails},
		"server port in use":   {edit(serverPort, "port: "+portOf(taken.Addr().String())), fails},
		"API port in use":      {edit(apiAddress, taken.Addr().String()), fails},
		"no file":              {remove(at("pghad.yaml")), fails},
		"no password":          {remove(at("password")), fails},
		"no binary":            {remove(at("bin/pg_rewind")), fails},
		"no log directory":     {remove(at("logs")), fails},
		"no API key":           {remove(api.Key), fails},
		"no replication key":   {remove(replication.Key), fails},
		"no replication CA":    {remove(replication.CA), fails},
		"open replication key": {chmod(replication.Key, 0o644, 0o600), fails},
		"open data directory":  {chmod(at("data"), 0o777, 0o700), fails},
		"corrupt state":        {func() func() error { return replace(at("state/state.json"), "}", "") }, fails},
		"no archive program":   {remove(at("archiver")), "archive"},
	} {
		repair := c.damage()
		require.Empty(t, watch.runRound(t.Context()), name)
		found := watch.runRound(t.Context())
		t.Logf("%s: %v", name, found)
		codes, _ := warn.Split(found)
		require.Equal(t, c.code, strings.Join(codes, " "), name)
		require.NoError(t, repair())
		require.Empty(t, watch.runRound(t.Context()), name)
		require.False(t, watch.failed, name)
	}
}
