package embedded_test

import (
	"context"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/embedded"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// awaitKnown waits until a node has saved the given members.
func awaitKnown(t *testing.T, cfg *config.Config, members map[string]string) {
	t.Helper()
	require.Eventually(t, func() bool { return maps.Equal(embedded.Current(cfg).DCS.Embedded.Members, members) }, eventTimeout, 10*time.Millisecond)
}

// TestMembershipReplacesTheConfiguredList verifies that a node still finds the store after the
// other members in its configuration have been moved or removed.
func TestMembershipReplacesTheConfiguredList(t *testing.T) {
	t.Parallel()
	ports, err := testbed.FreePorts(8)
	require.NoError(t, err)
	old := nodeConfigs(t, "http", ports, []string{"a", "b", "c"})
	stops := []func(){run(t, old[0]), run(t, old[1]), run(t, old[2])}
	openStore(t, old[0]).put("one")
	ids := awaitVoters(t, old[0], 3)

	moved := nodeConfigs(t, "http", slices.Concat(ports[:2], ports[6:], ports[4:6]), []string{"a", "b", "c"})[1]
	moved.DCS.Embedded.DataDir = old[1].DCS.Embedded.DataDir
	stops[1]()
	run(t, moved)
	awaitKnown(t, old[0], moved.DCS.Embedded.Members)
	require.Equal(t, ids, awaitVoters(t, moved, 3), "a moved member keeps its data")
	awaitMembers(t, old[0], allServing)

	stops[2]()
	require.ErrorIs(t, embedded.Remove(t.Context(), old[0], "b"), embedded.ErrNeeded)
	require.NoError(t, embedded.Remove(t.Context(), old[0], "c"))
	require.ErrorIs(t, embedded.Remove(t.Context(), old[0], "c"), embedded.ErrNoMember)
	awaitKnown(t, old[0], map[string]string{"a": moved.DCS.Embedded.Members["a"], "b": moved.DCS.Embedded.Members["b"]})
	require.ElementsMatch(t, moved.DCS.Endpoints[:2], embedded.Current(old[0]).DCS.Endpoints)

	outdated := *old[0] // Only the saved list has a running member.
	outdated.DCS.Endpoints, outdated.DCS.Embedded = old[2].DCS.Endpoints[2:], config.Embedded{DataDir: t.TempDir()}
	members, err := embedded.Members(t.Context(), old[0])
	require.NoError(t, err)
	require.NoError(t, embedded.Remember(&outdated, members))
	_, err = embedded.Snapshot(t.Context(), &outdated, t.TempDir()+"/store.db")
	require.NoError(t, err)

	require.Len(t, embedded.EndpointWarnings(old[0]), 1)
	edited := *old[0]
	edited.DCS.Endpoints = moved.DCS.Endpoints
	require.Same(t, &edited, embedded.Current(&edited), "a changed configuration takes precedence")
	require.Empty(t, embedded.EndpointWarnings(&edited))
}

// TestRunningMemberIsNotReplaced verifies that a second host with the name of a running member
// waits until that member has stopped.
func TestRunningMemberIsNotReplaced(t *testing.T) {
	t.Parallel()
	ports, err := testbed.FreePorts(8)
	require.NoError(t, err)
	all := nodeConfigs(t, "http", ports, []string{"a", "b", "c"})
	stops := []func(){run(t, all[0]), run(t, all[1]), run(t, all[2])}
	awaitMembers(t, all[0], allServing)
	ids := awaitVoters(t, all[0], 3)
	stop, log := runLogged(t, nodeConfigs(t, "http", slices.Concat(ports[:4], ports[6:]), []string{"a", "b", "c"})[2])
	defer stop()
	require.Eventually(t, func() bool { return strings.Contains(log(), "is still running") }, eventTimeout, 10*time.Millisecond)
	require.Equal(t, ids, awaitVoters(t, all[0], 3))

	awaitMembers(t, all[0], func(members []embedded.Info) bool { return embedded.CheckJoin(members, "d") == nil })
	stops[2]()
	awaitVoters(t, all[0], 3, ids["c"])
}

// TestCopyDoesNotReplaceAMember verifies that a member is replaced only from a host that the other
// members reach at its address. A copy behind NAT has that address too.
func TestCopyDoesNotReplaceAMember(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	all := threeNodes(t, "http")
	stops := []func(){run(t, all[0]), run(t, all[1]), run(t, all[2])}
	awaitMembers(t, all[0], allServing)
	ids := awaitVoters(t, all[0], 3)
	stops[2]()
	require.Eventually(t, func() bool {
		return strings.Contains(embedded.JoinUnreached(t.Context(), all[2]), "is a copy")
	}, eventTimeout, 100*time.Millisecond)
	require.Equal(t, ids, awaitVoters(t, all[0], 3))

	wipe(t, all[2])
	run(t, all[2])
	awaitVoters(t, all[0], 3, ids["c"])
}

// TestRepairWithoutData verifies that empty members whose lists differ do not create separate
// stores, and that a repair creates one store for all of them.
func TestRepairWithoutData(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	ports, err := testbed.FreePorts(6)
	require.NoError(t, err)
	first, later := nodeConfigs(t, "http", ports, []string{"a", "b"})[0], nodeConfigs(t, "http", ports, []string{"a", "b", "c"})
	stop, log := runLogged(t, first)
	defer stop()
	run(t, later[1])
	run(t, later[2])
	require.Eventually(t, func() bool { return strings.Contains(log(), "member lists differ") }, eventTimeout, 10*time.Millisecond)
	ctx, cancel := context.WithTimeout(t.Context(), eventTimeout)
	defer cancel()
	require.NoError(t, embedded.Repair(ctx, first))
	awaitVoters(t, later[1], 3)
	openStore(t, later[2]).put("one")
}

func TestCheckJoin(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		members, node string // a capital letter is a member that is down
		refused       bool
	}{
		{"a", "b", false},
		{"a", "a", false},
		{"ab", "c", false},
		{"abc", "d", false},
		{"abc", "c", false},
		{"abC", "C", false},
		{"abcDE", "D", false},
		{"abC", "d", true},
		{"abC", "b", true},
		{"abcDE", "c", true},
	} {
		var members []embedded.Info
		for name := range strings.SplitSeq(c.members, "") {
			state := "member"
			if name != strings.ToLower(name) {
				state = "silent"
			}
			members = append(members, embedded.Info{Node: name, State: state})
		}
		require.Equal(t, c.refused, embedded.CheckJoin(members, c.node) != nil, "%+v", c)
	}
}

// cloneOf returns the configuration of a copy of the third node's data, at other ports.
func cloneOf(t *testing.T, original *config.Config, ports []int) *config.Config {
	t.Helper()
	clone := nodeConfigs(t, "http", slices.Concat(ports[:4], ports[6:]), []string{"a", "b", "c"})[2]
	require.NoError(t, os.CopyFS(clone.DCS.Embedded.DataDir, os.DirFS(original.DCS.Embedded.DataDir)))
	return clone
}

// TestCopyOfTheDataDoesNotRun verifies that a clone of a running member neither starts nor takes its
// address, and that it replaces the original only once no agent is stepping aside.
func TestCopyOfTheDataDoesNotRun(t *testing.T) {
	t.Parallel()
	ports, err := testbed.FreePorts(8)
	require.NoError(t, err)
	all := nodeConfigs(t, "http", ports, []string{"a", "b", "c"})
	stops := []func(){run(t, all[0]), run(t, all[1]), run(t, all[2])}
	awaitMembers(t, all[0], allServing)
	ids := awaitVoters(t, all[0], 3)
	early, late := cloneOf(t, all[2], ports), cloneOf(t, all[2], ports)

	require.ErrorIs(t, embedded.MoveUnchecked(t.Context(), late), embedded.ErrCopy)
	require.DirExists(t, filepath.Join(late.DCS.Embedded.DataDir, "member.copy"))

	keys, err := record.NewKeys(early.Namespace, early.Cluster)
	require.NoError(t, err)
	store, err := stores.Open(t.Context(), all[0], slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, store.Close()) })
	require.Eventually(t, func() bool {
		_, err := dcs.Put(t.Context(), store, keys.Namesake("c"), stored.Encode(stored.Namesake{Format: stored.Format}))
		return err == nil
	}, eventTimeout, 10*time.Millisecond)
	stop, log := runLogged(t, early)
	defer stop()
	require.Eventually(t, func() bool { return strings.Contains(log(), "is still running") }, eventTimeout, 10*time.Millisecond)
	require.DirExists(t, filepath.Join(early.DCS.Embedded.DataDir, "member.copy"))

	stops[2]()
	require.Eventually(t, func() bool { return strings.Contains(log(), "the duplicate of") }, eventTimeout, 10*time.Millisecond)
	run(t, all[2])
	awaitMembers(t, all[0], allServing)
	require.Equal(t, ids, awaitVoters(t, all[0], 3))
	awaitKnown(t, all[0], all[0].DCS.Embedded.Members)
}

// TestAllMembersMove verifies that members that have all moved find each other, and keep their IDs and data.
func TestAllMembersMove(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	ports, err := testbed.FreePorts(12)
	require.NoError(t, err)
	names := []string{"a", "b", "c"}
	old, moved := nodeConfigs(t, "http", ports, names), nodeConfigs(t, "http", ports[6:], names)
	stops := []func(){run(t, old[0]), run(t, old[1]), run(t, old[2])}
	openStore(t, old[0]).put("one")
	ids := awaitVoters(t, old[0], 3)
	moves := map[string]embedded.Move{}
	for i, name := range names {
		stops[i]()
		moves[name] = embedded.Move{From: old[0].DCS.Embedded.Members[name], To: moved[0].DCS.Embedded.Members[name]}
	}
	for i, cfg := range moved {
		cfg.DCS.Embedded.DataDir = old[i].DCS.Embedded.DataDir
		require.NoError(t, embedded.SaveMoves(cfg, moves))
	}
	run(t, moved[0])
	run(t, moved[1])
	openStore(t, moved[0]).has("one")
	run(t, moved[2])
	require.Eventually(t, func() bool {
		pending, err := embedded.PendingMoves(moved[0])
		return err == nil && pending == nil
	}, eventTimeout, 10*time.Millisecond)
	awaitMembers(t, moved[0], allServing)
	require.Equal(t, ids, awaitVoters(t, moved[0], 3))
	awaitKnown(t, moved[0], moved[0].DCS.Embedded.Members)
}
