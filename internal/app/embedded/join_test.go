package embedded_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"
	"go.uber.org/zap"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/embedded"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// store wraps a store client with test helpers.
type store struct {
	t *testing.T
	dcs.Store
}

func openStore(t *testing.T, cfg *config.Config) store {
	t.Helper()
	s, err := stores.Open(t.Context(), cfg, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	return store{t, s}
}

// lazyString is a failure message that is evaluated only when it is printed.
type lazyString struct{ text *string }

func (s lazyString) String() string { return *s.text }

// put writes a value, retrying until the store is available.
func (s store) put(value string) {
	s.t.Helper()
	last := ""
	require.Eventually(s.t, func() bool {
		ctx, cancel := context.WithTimeout(s.t.Context(), 2*time.Second)
		defer cancel()
		_, err := dcs.Put(ctx, s, "/k", []byte(value))
		last = fmt.Sprint(err)
		return err == nil
	}, eventTimeout, 10*time.Millisecond, "%v", lazyString{&last})
}

// has asserts that the stored value is the given one. It retries the read while the store is
// unavailable, for example during an election.
func (s store) has(value string) {
	s.t.Helper()
	var kv dcs.KV
	var err error
	require.Eventually(s.t, func() bool {
		kv, err = s.Get(s.t.Context(), "/k")
		return !errors.Is(err, dcs.ErrUnavailable)
	}, eventTimeout, 10*time.Millisecond)
	require.NoError(s.t, err)
	require.Equal(s.t, value, string(kv.Value))
}

// awaitVoters waits until etcd reports exactly the given number of members. All of them must be
// voting members that have started, and none may have an ID that is listed in the gone argument. It
// returns the member IDs by name.
func awaitVoters(t *testing.T, cfg *config.Config, members int, gone ...uint64) map[string]uint64 {
	t.Helper()
	client, err := clientv3.New(clientv3.Config{Endpoints: cfg.DCS.Endpoints, Logger: zap.NewNop()})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, client.Close()) })
	last, ids := "", map[string]uint64{}
	require.Eventually(t, func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		list, err := client.MemberList(ctx)
		if err != nil {
			last = err.Error()
			return false
		}
		clear(ids)
		for _, m := range list.Members {
			if !m.IsLearner && len(m.ClientURLs) > 0 && !slices.Contains(gone, m.ID) {
				ids[m.Name] = m.ID
			}
		}
		last = fmt.Sprint(list.Members)
		return len(ids) == members && len(list.Members) == members
	}, eventTimeout, 50*time.Millisecond, "%v", lazyString{&last})
	return ids
}

// awaitApplied waits until a member has applied all committed writes, by sending it a linearizable
// read.
func awaitApplied(t *testing.T, cfg *config.Config) {
	t.Helper()
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{cfg.DCS.Embedded.Listen}, Logger: zap.NewNop()})
	require.NoError(t, err)
	defer func() { require.NoError(t, client.Close()) }()
	ctx, cancel := context.WithTimeout(t.Context(), eventTimeout)
	defer cancel()
	require.NoError(t, testbed.Until(ctx, 50*time.Millisecond, "a read from "+cfg.Node, func(ctx context.Context) error {
		_, err := client.Get(ctx, "/k")
		return err
	}))
}

func wipe(t *testing.T, cfg *config.Config) {
	t.Helper()
	require.NoError(t, os.RemoveAll(cfg.DCS.Embedded.DataDir))
}

// TestReplacedHost verifies that a member that lost its data rejoins automatically, and that the
// cluster then tolerates another failure.
func TestReplacedHost(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	all := threeNodes(t, "http")
	stops := []func(){run(t, all[0]), run(t, all[1]), run(t, all[2])}
	s := openStore(t, all[0])
	s.put("one")
	ids := awaitVoters(t, all[0], 3)
	for i, cfg := range all { // including the member that generated the identity
		stops[i]()
		wipe(t, cfg)
		s.put("without " + cfg.Node)
		stops[i] = run(t, cfg)
		ids = awaitVoters(t, cfg, 3, ids[cfg.Node])
	}
	stops[0]()
	s.put("two")
	s.has("two")
}

// TestNoBootstrapWhileDataMayExist verifies that empty members do not create a new cluster while
// another member is unreachable, or has data but no majority.
func TestNoBootstrapWhileDataMayExist(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	all := threeNodes(t, "http")
	stops := []func(){run(t, all[0]), run(t, all[1]), run(t, all[2])}
	openStore(t, all[0]).put("one")
	awaitVoters(t, all[0], 3)
	awaitApplied(t, all[0]) // the write may have been committed by the other two
	for i, cfg := range all {
		stops[i]()
		if i > 0 {
			wipe(t, cfg)
		}
	}
	first, log := runLogged(t, all[1])
	defer first()
	second, otherLog := runLogged(t, all[2])
	defer second()
	require.Eventually(t, func() bool {
		return strings.Contains(log(), "a to respond") && strings.Contains(otherLog(), "a to respond")
	}, eventTimeout, 10*time.Millisecond)
	ended := make(chan error, 1)
	go func() { ended <- runOnce(t, all[0]) }()
	require.Eventually(t, func() bool { return strings.Contains(log(), "a majority of the members that have data") }, eventTimeout, 10*time.Millisecond)
	require.NoDirExists(t, filepath.Join(all[1].DCS.Embedded.DataDir, "member", "wal"))
	require.NoDirExists(t, filepath.Join(all[2].DCS.Embedded.DataDir, "member", "wal"))

	// The operator repairs the store from the remaining data. The test restarts the member, as its
	// agent would.
	ctx, cancel := context.WithTimeout(t.Context(), eventTimeout)
	defer cancel()
	require.ErrorContains(t, embedded.Repair(ctx, all[1]), "contains no etcd data")
	done := make(chan error, 1)
	go func() { done <- embedded.Repair(ctx, all[0]) }()
	require.ErrorContains(t, <-ended, "requested repair or restore")
	run(t, all[0])
	require.NoError(t, <-done)
	awaitMembers(t, all[0], allServing)
	openStore(t, all[1]).has("one")
	require.ErrorIs(t, embedded.Repair(ctx, all[0]), embedded.ErrMajority)

	require.EventuallyWithT(t, func(t *assert.CollectT) { // an election is reported as a problem
		infos, err := embedded.Members(ctx, all[0])
		require.NoError(t, err)
		require.Len(t, infos, 3)
		for i, info := range infos {
			require.Equal(t, all[i].Node, info.Node)
			require.Positive(t, info.Size)
			require.Empty(t, info.Problem)
		}
	}, eventTimeout, 100*time.Millisecond)
	require.ErrorContains(t, embedded.Remove(ctx, all[0], "d"), "no member of that name")
}

// TestThreeMembersBecomeFive verifies that two new members can join, and that the cluster then
// tolerates two failures.
func TestThreeMembersBecomeFive(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	ports, err := testbed.FreePorts(10)
	require.NoError(t, err)
	names := []string{"a", "b", "c", "d", "e"}
	var stops []func()
	for _, cfg := range nodeConfigs(t, "http", ports, names[:3]) {
		stops = append(stops, run(t, cfg))
	}
	all := nodeConfigs(t, "http", ports, names)
	s := openStore(t, all[0])
	s.put("one")
	run(t, all[3])
	run(t, all[4])
	awaitVoters(t, all[0], 5)
	stops[0]()
	stops[1]()
	s.put("two")
	s.has("two")
}

// TestRemovedDataComesBack verifies that a member that starts on the old disk of a replaced member
// renames that data and rejoins.
func TestRemovedDataComesBack(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	all := threeNodes(t, "http")
	stops := []func(){run(t, all[0]), run(t, all[1]), run(t, all[2])}
	s := openStore(t, all[0])
	s.put("one")
	ids := awaitVoters(t, all[0], 3)
	dir := all[2].DCS.Embedded.DataDir
	stops[2]()
	require.NoError(t, os.Rename(dir, dir+".away"))
	stops[2] = run(t, all[2])
	ids = awaitVoters(t, all[0], 3, ids["c"])
	stops[2]()
	wipe(t, all[2])
	require.NoError(t, os.Rename(dir+".away", dir))
	s.put("two")
	require.ErrorContains(t, runOnce(t, all[2]), "was removed from the cluster")
	require.DirExists(t, filepath.Join(dir, "member.removed"))
	run(t, all[2])
	awaitVoters(t, all[0], 3, ids["c"])
	s.has("two")
}

// TestStoreOfTheFirstRelease verifies compatibility with a store from the first release, whose
// member IDs were derived without an identity. The store must open intact and accept a replaced
// host.
func TestStoreOfTheFirstRelease(t *testing.T) {
	t.Parallel()
	all := threeNodes(t, "http")
	var initial []string
	for _, cfg := range all {
		initial = append(initial, cfg.Node+"="+cfg.DCS.Embedded.Members[cfg.Node])
	}
	var servers []*embed.Etcd
	for _, cfg := range all {
		settings := embed.NewConfig()
		client, err := url.Parse(cfg.DCS.Embedded.Listen)
		require.NoError(t, err)
		peer, err := url.Parse(cfg.DCS.Embedded.Members[cfg.Node])
		require.NoError(t, err)
		settings.Name, settings.Dir, settings.LogLevel = cfg.Node, cfg.DCS.Embedded.DataDir, "fatal"
		settings.ListenClientUrls, settings.AdvertiseClientUrls = []url.URL{*client}, []url.URL{*client}
		settings.ListenPeerUrls, settings.AdvertisePeerUrls = []url.URL{*peer}, []url.URL{*peer}
		settings.InitialCluster, settings.InitialClusterToken = strings.Join(initial, ","), "service/orders"
		server, err := embed.StartEtcd(settings)
		require.NoError(t, err)
		servers = append(servers, server)
	}
	s := openStore(t, all[0])
	s.put("one")
	ids := awaitVoters(t, all[0], 3)
	// The other members still run the old version.
	servers[2].Close()
	wipe(t, all[2])
	run(t, all[2])
	awaitVoters(t, all[0], 3, ids["c"])
	servers[0].Close()
	run(t, all[0])
	awaitVoters(t, all[0], 3)
	servers[1].Close()
	s.has("one")
	run(t, all[1])
	awaitVoters(t, all[0], 3)
}
