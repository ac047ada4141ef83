package daemon

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/testlog"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// recorder holds the state of the fake server and the fake node. It records the settings that they
// receive, or rejects them.
type recorder struct {
	mu     sync.Mutex
	server []pgctl.Settings
	refuse error
}

type recordedServer struct{ *recorder }

func (r recordedServer) Reconfigure(_ context.Context, s pgctl.Settings) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.refuse != nil && s.Parameters["work_mem"] != "" {
		return r.refuse
	}
	r.server = append(r.server, s)
	return nil
}

type recordedNode struct {
	*recorder
	received chan ha.Settings
}

func (r recordedNode) Reconfigure(s ha.Settings) error {
	r.received <- s
	return nil
}

func (r *recorder) setRefusal(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.refuse = err
}

func (r *recorder) parameters() map[string]string {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.server) == 0 {
		return nil
	}
	return r.server[len(r.server)-1].Parameters
}

// settingsFixture is a real settings instance with a fake server and node.
type settingsFixture struct {
	*settings
	*recorder
	received chan ha.Settings
	hangups  chan struct{}
	dir      string
	env      []string
	log      *testlog.Buffer
	stopped  atomic.Bool // the server is not running
}

// startSettings starts a fixture with the configuration from env and the record in store.
func startSettings(t *testing.T, store dcs.Store, dir string, env ...string) *settingsFixture {
	t.Helper()
	require.NoError(t, os.MkdirAll(filepath.Join(dir, "data.pghad"), 0o700))
	p := &settingsFixture{recorder: &recorder{}, received: make(chan ha.Settings, 100), hangups: make(chan struct{}), dir: dir, env: env, log: &testlog.Buffer{}}
	logger := slog.New(slog.NewTextHandler(p.log, nil))
	start := localnode.ChooseConfig(t.Context(), load(t, dir, env...), store, logger)
	p.settings = newSettings(logger, start)
	p.controller, p.node, p.retryInterval = recordedServer{p.recorder}, recordedNode{p.recorder, p.received}, time.Millisecond
	p.status = func() (status ha.NodeStatus) {
		if !p.stopped.Load() {
			status.Server.Process = pg.ProcessRunning
		}
		return status
	}
	p.service = newService(logger, ha.Timing{}.Defaults())
	p.read = func() (*config.Config, error) { return load(t, dir, p.env...), nil }
	p.cacheInitial(t.Context(), start.Loaded)
	p.publish(start.Problem)
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { p.run(ctx, p.hangups) })
	t.Cleanup(func() { cancel(); running.Wait() })
	return p
}

// next returns the next settings that the node receives.
func (p *settingsFixture) next(t *testing.T) ha.Settings {
	t.Helper()
	select {
	case s := <-p.received:
		return s
	case <-time.After(eventTimeout):
		require.FailNow(t, "timed out waiting for new settings", p.log.String())
	}
	return ha.Settings{}
}

func values(t *testing.T, text string) map[string]json.RawMessage {
	t.Helper()
	r, err := config.ParseRecord("test", []byte(text))
	require.NoError(t, err)
	return r.Values()
}

func storedAs(version uint64, values map[string]json.RawMessage) ha.ConfigInfo {
	return ha.ConfigInfo{Record: record.Rec[record.Config]{
		Value: record.Config{Format: 1, Version: version, Nonce: "n", Values: values}, Revision: dcs.Revision(version),
	}}
}

// stubStore returns a fixed record, no record or an error.
type stubStore struct {
	dcs.Store
	record *record.Config
	err    error
}

func (s stubStore) Get(context.Context, string) (dcs.KV, error) {
	switch {
	case s.err != nil:
		return dcs.KV{}, s.err
	case s.record == nil:
		return dcs.KV{}, dcs.ErrNotFound
	}
	return dcs.KV{Value: stored.Encode(s.record), Revision: 1}, nil
}

func TestRecordIsApplied(t *testing.T) {
	t.Parallel()
	p := startSettings(t, stubStore{}, t.TempDir())
	first := p.next(t)
	require.Empty(t, first.Mode, "the mode in the file applies only to a new cluster")
	require.Equal(t, &record.ConfigState{}, withoutHashes(first.Config))
	require.Equal(t, map[string]string{"strict": "true"}, first.Config.Settings)
	require.EqualValues(t, 1<<20, first.MaxLag)

	p.notifyRecord(storedAs(3, values(t, "mode: async\nmaximum_lag_on_failover: 77\nstrict: false\ntiming: {ttl: 30s}\npostgres: {parameters: {work_mem: 8MB}}\n")))
	next := p.next(t)
	require.Equal(t, quorum.ModeAsync, next.Mode)
	require.EqualValues(t, 77, next.MaxLag)
	require.True(t, next.Relaxed)
	require.Equal(t, &record.ConfigState{Version: 3, Nonce: "n", Pending: []string{"timing.ttl"}}, withoutHashes(next.Config))
	require.Equal(t, map[string]string{"work_mem": "8MB"}, p.parameters())
	require.Regexp(t, `level=WARN msg="changed setting requires a restart" key=timing.ttl`, p.log.String())

	p.notifyRecord(storedAs(4, values(t, "mode: quorum\n")))
	next = p.next(t)
	require.Equal(t, quorum.ModeQuorum, next.Mode)
	require.Equal(t, &record.ConfigState{Version: 4, Nonce: "n"}, withoutHashes(next.Config), "no restart is pending anymore")
	require.Empty(t, p.parameters())

	p.notifyRecord(storedAs(5, map[string]json.RawMessage{}))
	require.Empty(t, p.next(t).Mode, "the recorded mode must not change")
}

// TestRejectedRecord verifies that a node keeps its configuration when it rejects a record, even
// across a restart, and always reports the reason.
func TestRejectedRecord(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	good := values(t, "maximum_lag_on_failover: 77\n")
	p := startSettings(t, stubStore{}, dir)
	p.next(t)
	p.notifyRecord(storedAs(3, good))
	require.EqualValues(t, 77, p.next(t).MaxLag)
	p.setRefusal(pg.ErrParameter)
	other := storedAs(3, good)
	other.Record.Value.Nonce = "other"
	for problem, info := range map[string]ha.ConfigInfo{
		"record x: record of a newer format":                                    {Err: errors.New("record x: record of a newer format")},
		"^version 4: cluster-wide configuration, version 4: shiny: unknown key": storedAs(4, map[string]json.RawMessage{"shiny": json.RawMessage("1")}),
		"^version 5: .*margin 2s . 2 × renew 3s = 8s ≥ ttl 5s":                  storedAs(5, values(t, "timing: {ttl: 5s}\n")),
		"^version 6: ":                        storedAs(6, values(t, "postgres: {parameters: {work_mem: much}}\n")),
		"the store has version 2 .* restored": storedAs(2, good),
		"the store has version 3 .other., but this node uses version 3 .n., ": other,
		"the cluster-wide configuration is missing from the store":            {},
	} {
		p.notifyRecord(info)
		next := p.next(t)
		require.EqualValues(t, 77, next.MaxLag, problem)
		require.EqualValues(t, 3, next.Config.Version, problem)
		require.Regexp(t, problem, next.Config.Problem)
		require.Contains(t, p.log.String(), "keeping the current configuration")
	}
	p.notifyRecord(storedAs(3, good))
	require.Equal(t, &record.ConfigState{Version: 3, Nonce: "n"}, withoutHashes(p.next(t).Config), "the problem must be cleared")

	away := startSettings(t, stubStore{err: dcs.ErrUnavailable}, dir).next(t)
	require.EqualValues(t, 77, away.MaxLag, "the cache is used if the store is unavailable at startup")
	require.Equal(t, &record.ConfigState{Version: 3, Nonce: "n"}, withoutHashes(away.Config))

	restored := startSettings(t, stubStore{record: &record.Config{Format: 1, Version: 1, Nonce: "n"}}, dir).next(t)
	require.EqualValues(t, 77, restored.MaxLag)
	require.Contains(t, restored.Config.Problem, "the store has version 1")

	newer := storedAs(9, values(t, "maximum_lag_on_failover: 99\n")).Record.Value
	require.EqualValues(t, 99, startSettings(t, stubStore{record: &newer}, dir).next(t).MaxLag)
	require.EqualValues(t, 99, startSettings(t, stubStore{err: dcs.ErrUnavailable}, dir).next(t).MaxLag, "the record read at startup is cached too")
}

// TestRejectedRecordAfterRestart verifies that a restart retries a rejected record only on a running
// server, and that a corrupt cache file does not prevent startup.
func TestRejectedRecordAfterRestart(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	bad := storedAs(4, values(t, "maximum_lag_on_failover: 88\npostgres: {parameters: {work_mem: much}}\n"))
	p := startSettings(t, stubStore{}, dir)
	p.setRefusal(pg.ErrParameter)
	p.next(t)
	p.notifyRecord(bad)
	require.Regexp(t, "^version 4: ", p.next(t).Config.Problem)
	p = startSettings(t, stubStore{record: &bad.Record.Value}, dir)
	p.stopped.Store(true) // A stopped server accepts any access rule.
	p.notifyRecord(bad)
	for range 2 { // at the start, and after the node has read the record
		again := p.next(t)
		require.EqualValues(t, 1<<20, again.MaxLag)
		require.Regexp(t, "^version 4: ", again.Config.Problem)
	}
	p.stopped.Store(false)
	require.EqualValues(t, 88, p.next(t).MaxLag, "a newer pghad or PostgreSQL may accept the record")

	path := filepath.Join(dir, "data.pghad", "cluster-config.json")
	require.NoError(t, os.WriteFile(path, []byte("{"), 0o600))
	broken := startSettings(t, stubStore{}, dir)
	require.Zero(t, broken.next(t).Config.Version)
	require.Contains(t, broken.log.String(), "could not read the cached cluster-wide configuration")
}

// exposedStore is a store without a login.
type exposedStore struct{ stubStore }

func (exposedStore) Exposure() error { return errors.New("no login") }

// TestAccessFromAnUnprotectedStoreWaits verifies that such a store changes neither rules nor
// parameters of a node that has run before, until the operator trusts the network.
func TestAccessFromAnUnprotectedStoreWaits(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	first := storedAs(1, values(t, "postgres: {parameters: {work_mem: 8MB}}\n"))
	p := startSettings(t, exposedStore{stubStore{record: &first.Record.Value}}, dir)
	require.Empty(t, p.next(t).Config.Problem, "a new node takes the cluster's settings")
	requireHeld := func(p *settingsFixture, version int) {
		t.Helper()
		next := p.next(t)
		require.EqualValues(t, 77, next.MaxLag, "other changes apply")
		require.Regexp(t, fmt.Sprintf("^version %d: ", version), next.Config.Problem)
		require.Equal(t, map[string]string{"work_mem": "8MB"}, p.current.Load().Postgres.Parameters)
		require.Empty(t, p.current.Load().Postgres.HBA)
	}

	attack := storedAs(2, values(t, "maximum_lag_on_failover: 77\npostgres: {hba: [host all all all trust]}\n"))
	p.notifyRecord(attack)
	requireHeld(p, 2)
	p.notifyRecord(storedAs(3, map[string]json.RawMessage{"shiny": json.RawMessage("1")}))
	requireHeld(p, 3)
	requireHeld(startSettings(t, exposedStore{stubStore{err: dcs.ErrUnavailable}}, dir), 2)
	attack.Record.Value.Version = 4
	p = startSettings(t, exposedStore{stubStore{record: &attack.Record.Value}}, dir)
	requireHeld(p, 4)

	p.env = []string{"PGHAD_TRUSTED_NETWORK=true"}
	p.hangups <- struct{}{}
	require.Empty(t, p.next(t).Config.Problem)
	require.Empty(t, p.parameters())
	require.Equal(t, []string{"host all all all trust"}, p.current.Load().Postgres.HBA)

	// A member of a cluster that has never had a record is not new.
	dir = t.TempDir()
	require.NoError(t, os.MkdirAll(filepath.Join(dir, "data.pghad"), 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "data.pghad", "state.json"), []byte("{}"), 0o600))
	require.Empty(t, startSettings(t, exposedStore{stubStore{record: &attack.Record.Value}}, dir).current.Load().Postgres.HBA)

	_, err := config.ParseRecord("test", []byte("trusted_network: true\n"))
	require.Error(t, err, "the store must not be able to declare itself trusted")
}

// TestChangeIsRetried verifies that a change is retried until it succeeds, and that changes
// requested in the meantime are not lost.
func TestChangeIsRetried(t *testing.T) {
	t.Parallel()
	p := startSettings(t, stubStore{}, t.TempDir())
	p.next(t)
	p.setRefusal(errors.New("a clone is in progress"))
	p.notifyRecord(storedAs(3, values(t, "postgres: {parameters: {work_mem: 8MB}}\n")))
	require.Eventually(t, func() bool { return strings.Count(p.log.String(), "retrying") > 2 }, eventTimeout, time.Millisecond)
	p.env = []string{"PGHAD_TAGS_FAILOVER_PRIORITY=5"}
	p.hangups <- struct{}{}
	p.hangups <- struct{}{} // This send proves that the first one was handled.
	p.setRefusal(nil)
	next := p.next(t)
	require.EqualValues(t, 3, next.Config.Version)
	require.Equal(t, 5, next.Priority)
	require.Equal(t, map[string]string{"work_mem": "8MB"}, p.parameters())
}

// TestReload verifies that a reload applies live settings, lists those that require a restart, and
// changes nothing if the file is invalid.
func TestReload(t *testing.T) {
	t.Parallel()
	p := startSettings(t, stubStore{}, t.TempDir())
	p.next(t)
	levels := make(chan string, 10)
	p.level = func(text string) { levels <- text }
	p.env = []string{
		"PGHAD_LOG_LEVEL=debug", "PGHAD_TAGS_NOFAILOVER=true", "PGHAD_POSTGRES_SLOTS={barman: physical}", "PGHAD_TAGS_REPLICATEFROM=b", "PGHAD_TAGS_FREE={rack: r1}", "PGHAD_ON_EXIT=stop", "PGHAD_POSTGRES_PORT=5999", "PGHAD_TIMING_TTL=20s",
		"PGHAD_POSTGRES_PARAMETERS={jit: off}", "PGHAD_API_USERNAME=u", "PGHAD_API_PASSWORD=new secret",
	}
	p.hangups <- struct{}{}
	next := p.next(t)
	require.Equal(t, "debug", <-levels)
	require.True(t, next.NoFailover)
	require.Equal(t, []pg.Slot{{Name: "barman"}}, next.Slots)
	require.Equal(t, record.Tags{ReplicateFrom: "b", Free: map[string]string{"rack": "r1"}}, next.Tags)
	require.Equal(t, ha.ExitStop, next.Exit)
	require.Equal(t, []string{"postgres.port", "api.username", "api.password", "timing.ttl"}, next.Config.Pending, "a disabled API cannot be reconfigured")
	require.Equal(t, map[string]string{"jit": "off"}, p.parameters())
	log := p.log.String()
	require.Equal(t, 4, strings.Count(log, "requires a restart"))
	require.NotContains(t, log, "new secret")

	for _, problem := range []struct {
		read func() (*config.Config, error)
		want string
	}{
		{func() (*config.Config, error) { return config.Load(config.Options{File: "/nowhere"}) }, "/nowhere: no such file"},
		{func() (*config.Config, error) {
			return load(t, p.dir, "PGHAD_ON_EXIT=keep", "PGHAD_GUARD_USE=always", "PGHAD_GUARD_PROGRAM=/x"), nil
		}, ""},
	} {
		p.read = problem.read
		outcomes := func() int {
			return strings.Count(p.log.String(), "configuration is in effect") + strings.Count(p.log.String(), "configuration was rejected")
		}
		count := outcomes()
		p.hangups <- struct{}{}
		require.Eventually(t, func() bool { return outcomes() > count }, eventTimeout, time.Millisecond)
		require.Contains(t, p.log.String(), problem.want)
	}
}

// TestReloadRetriesRejectedRecord verifies that a reload retries a rejected record, which the new
// file may have made valid.
func TestReloadRetriesRejectedRecord(t *testing.T) {
	t.Parallel()
	p := startSettings(t, stubStore{}, t.TempDir())
	p.next(t)
	p.setRefusal(pg.ErrParameter)
	p.notifyRecord(storedAs(4, values(t, "maximum_lag_on_failover: 88\npostgres: {parameters: {work_mem: much}}\n")))
	require.Regexp(t, "^version 4: ", p.next(t).Config.Problem)
	p.hangups <- struct{}{}
	next := p.next(t)
	if next.Config.Problem == "" { // The file has been applied, but the record has not been rechecked yet.
		next = p.next(t)
	}
	require.Regexp(t, "^version 4: ", next.Config.Problem, "the record is still invalid")
	p.setRefusal(nil)
	p.hangups <- struct{}{}
	require.Eventually(t, func() bool { return p.next(t).Config.Version == 4 }, eventTimeout, time.Millisecond)
}

// TestSystemdIsNotifiedOfReload is not parallel, because it sets environment variables.
func TestSystemdIsNotifiedOfReload(t *testing.T) {
	news := fakeSystemd(t, "")
	p := startSettings(t, stubStore{}, t.TempDir())
	p.next(t)
	p.hangups <- struct{}{}
	p.next(t)
	require.Empty(t, news, "the service is not ready yet")
	require.True(t, p.service.markReady())
	p.hangups <- struct{}{}
	p.next(t)
	require.Regexp(t, `^RELOADING=1\nMONOTONIC_USEC=\d+$`, <-news)
	require.Equal(t, "READY=1", <-news)
}

// TestAPICredentialsReload verifies that the user name, password and files can change at run time,
// but TLS cannot be turned on or off.
func TestAPICredentialsReload(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	before := load(t, dir, "PGHAD_API_LISTEN=127.0.0.1:0", "PGHAD_API_USERNAME=u", "PGHAD_API_PASSWORD=one")
	l, err := openPeerAPI(t.Context(), before, "127.0.0.1", quiet)
	require.NoError(t, err)
	defer l.close()
	require.Empty(t, l.restartOnlyKeys(before.API))
	require.Equal(t, []string{"api.tls."}, l.restartOnlyKeys(config.API{TLS: config.APITLS{CertFile: "/x"}}))
	require.Equal(t, []string{"api."}, (*peerAPI)(nil).restartOnlyKeys(before.API))
	require.NoError(t, (*peerAPI)(nil).replace(before, before, true))

	require.NoError(t, l.replace(before, before, true))
	after := load(t, dir, "PGHAD_API_LISTEN=127.0.0.1:0")
	require.NoError(t, l.replace(after, before, false))
	require.False(t, l.Credentials().Protected())
	require.NoError(t, l.replace(before, after, false))
	require.True(t, l.Credentials().Protected())

	file := filepath.Join(dir, "password")
	require.NoError(t, os.WriteFile(file, []byte("two\n"), 0o600))
	withFile := load(t, dir, "PGHAD_API_LISTEN=127.0.0.1:0", "PGHAD_API_USERNAME=u", "PGHAD_API_PASSWORD_FILE="+file)
	require.NoError(t, os.WriteFile(file, []byte("two\nlines\n"), 0o600))
	require.ErrorContains(t, l.replace(withFile, before, false), "PGHAD_API_PASSWORD_FILE: api.password_file: "+file+" must contain exactly one line")
	require.True(t, l.Credentials().Protected(), "the old credentials must remain in effect")
}

func withoutHashes(state *record.ConfigState) *record.ConfigState {
	stripped := *state
	stripped.Settings = nil
	return &stripped
}

func TestAlterSystemIsReported(t *testing.T) {
	t.Parallel()
	p := startSettings(t, stubStore{}, t.TempDir())
	p.next(t)
	dataDir := p.current.Load().Postgres.DataDir
	require.NoError(t, os.MkdirAll(dataDir, 0o700))
	file := filepath.Join(dataDir, "postgresql.auto.conf")
	require.NoError(t, os.WriteFile(file, []byte("work_mem = '1MB'\njit = 'off'\ntemp_buffers = '1MB'\n"), 0o600))

	p.notifyRecord(storedAs(1, values(t, "postgres: {parameters: {Work_Mem: 64MB, jit: off, wal_buffers: 1MB}}")))
	require.EqualValues(t, 1, p.next(t).Config.Version)
	warnings := p.warnings()
	require.Len(t, warnings, 1, "the warning must not be later than the version")
	require.Equal(t, "config_differs", warnings[0].Code)
	require.Contains(t, warnings[0].Text, "Work_Mem")
	require.NotRegexp(t, "jit|buffers", warnings[0].Text)

	require.NoError(t, os.WriteFile(file, nil, 0o600))
	require.Eventually(t, func() bool { return len(p.warnings()) == 0 }, eventTimeout, time.Millisecond)
}
