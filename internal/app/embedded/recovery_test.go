package embedded_test

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/embedded"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/test/prove"
)

// awaitMembers waits until the store has three members that satisfy a condition.
func awaitMembers(t *testing.T, cfg *config.Config, ok func([]embedded.Info) bool) {
	t.Helper()
	require.Eventually(t, func() bool {
		members, err := embedded.Members(t.Context(), cfg)
		return err == nil && len(members) == 3 && ok(members)
	}, eventTimeout, 100*time.Millisecond)
}

// allServing reports whether every member votes and responds. A member is listed as a voter before
// it has published its client URL, without which it counts as down.
func allServing(members []embedded.Info) bool {
	return !slices.ContainsFunc(members, func(m embedded.Info) bool { return m.State != "leader" && m.State != "member" })
}

// write stores a key, retrying until the store is available.
func write(t *testing.T, cfg *config.Config, key, value string) {
	t.Helper()
	store, err := stores.Open(t.Context(), cfg, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	defer func() { require.NoError(t, store.Close()) }()
	require.Eventually(t, func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		_, err := dcs.Put(ctx, store, key, []byte(value))
		return err == nil
	}, eventTimeout, 10*time.Millisecond)
}

// TestLeadershipAvoidsThePrimary verifies that the etcd leader moves away from the primary's node,
// but not during a switchover.
func TestLeadershipAvoidsThePrimary(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	all := threeNodes(t, "http")
	for _, cfg := range all {
		run(t, cfg)
	}
	leader := ""
	findLeader := func(members []embedded.Info) bool {
		i := slices.IndexFunc(members, func(m embedded.Info) bool { return m.State == "leader" })
		if i >= 0 {
			leader = members[i].Node
		}
		return i >= 0
	}
	keys, err := record.NewKeys(all[0].Namespace, all[0].Cluster)
	require.NoError(t, err)
	awaitMembers(t, all[0], allServing)
	write(t, all[0], keys.SwitchoverState(), string(record.SwitchoverStopping))
	awaitMembers(t, all[0], findLeader)
	primary := ""
	for try := 1; leader != primary; try++ { // a busy host can cause an etcd election too
		require.LessOrEqual(t, try, 3, "the leadership moves during a switchover")
		primary = leader
		write(t, all[0], keys.Leader(), primary)
		time.Sleep(6 * time.Second) // twice as long as a member waits before a transfer
		awaitMembers(t, all[0], findLeader)
	}
	// A switchover can be scheduled for next week, so it must not delay the transfer.
	write(t, all[0], keys.SwitchoverState(), string(record.SwitchoverScheduled))
	awaitMembers(t, all[0], func(members []embedded.Info) bool { return findLeader(members) && leader != primary })
}

// TestCrashingMemberRejoins verifies that a member whose starts keep crashing replaces its data and
// becomes a voter again.
func TestCrashingMemberRejoins(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	all := threeNodes(t, "http")
	stop := run(t, all[0])
	run(t, all[1])
	stopOther := run(t, all[2])
	write(t, all[0], "/k", "before")
	awaitMembers(t, all[0], allServing)
	stop()
	dir := all[0].DCS.Embedded.DataDir
	require.NoFileExists(t, filepath.Join(dir, "crashes"), "an orderly stop is not a crash")
	require.NoError(t, os.WriteFile(filepath.Join(dir, "member", "snap", "db"), []byte("damaged"), 0o600))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "crashes"), []byte("..."), 0o600))
	write(t, all[1], "/k", "meanwhile")

	run(t, all[0])
	awaitMembers(t, all[1], allServing)
	require.DirExists(t, filepath.Join(dir, "member.damaged"))
	stopOther()
	write(t, all[0], "/k", "after")
}
