package clusterview_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"flag"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/memory"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/ha/view"
	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/inspect"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/warn"
	"github.com/pghad/pghad/pg"
)

var update = flag.Bool("update", false, "rewrite the golden files in testdata")

// records reads a JSON object that maps keys, without the cluster prefix, to their values. A JSON
// string stands for a plain-text record.
func records(t *testing.T, file string) map[string][]byte {
	t.Helper()
	data, err := os.ReadFile(file)
	require.NoError(t, err)
	var raw map[string]json.RawMessage
	require.NoError(t, json.Unmarshal(data, &raw))
	values := make(map[string][]byte, len(raw))
	for key, value := range raw {
		values[key] = value
		var text string
		if json.Unmarshal(value, &text) == nil {
			values[key] = []byte(text)
		}
	}
	return values
}

// load writes a file of records to a new store. It writes them in key order so that revisions are
// the same in every run, and attaches locks to a session.
func load(t *testing.T, input string) dcs.Store {
	t.Helper()
	cluster := memory.New(memory.Config{})
	t.Cleanup(cluster.Close)
	store := cluster.Client("test")
	session, err := store.NewSession(t.Context(), time.Hour)
	require.NoError(t, err)
	keys, err := record.NewKeys("service", "orders")
	require.NoError(t, err)
	values := records(t, input)
	for _, key := range slices.Sorted(maps.Keys(values)) {
		op := dcs.Op{Key: keys.Prefix() + key, Value: values[key]}
		if slices.Contains([]string{"leader", "standby_leader", "epoch_manager", "switchover/lock"}, key) {
			op.Session = session.ID()
		}
		_, err := store.Commit(t.Context(), dcs.Txn{Then: []dcs.Op{op}})
		require.NoError(t, err)
	}
	return store
}

// readAt is the time at which the tests read the records in testdata.
var readAt = time.Date(2026, 1, 2, 4, 5, 6, 0, time.UTC)

// reading returns the Reading for a file of records.
func reading(t *testing.T, input string) clusterstate.Reading {
	t.Helper()
	keys, err := record.NewKeys("service", "orders")
	require.NoError(t, err)
	records, err := clusterstate.Read(t.Context(), load(t, input), keys)
	require.NoError(t, err)
	return clusterstate.Reading{Cluster: records, At: readAt, MaxLag: 1 << 20}
}

// TestGolden builds the View and the Explanation (and, for one input, the History) of each
// testdata/*.records.json, and compares their JSON and text forms with the golden files. Run it
// with -update to rewrite them.
func TestGolden(t *testing.T) {
	t.Parallel()
	inputs, err := filepath.Glob("testdata/*.records.json")
	require.NoError(t, err)
	require.NotEmpty(t, inputs)
	for _, input := range inputs {
		base := strings.TrimSuffix(input, ".records.json")
		t.Run(filepath.Base(base), func(t *testing.T) {
			t.Parallel()
			read := reading(t, input)
			view := clusterview.Build("service", "orders", read)
			compareJSON(t, base+".golden.json", view)
			var table bytes.Buffer
			require.NoError(t, clusterview.WriteTable(&table, view))
			compare(t, base+".golden.txt", table.Bytes())

			why := inspect.Explain("service", "orders", read)
			compareJSON(t, base+".why.json", why)
			var text bytes.Buffer
			require.NoError(t, clusterview.WriteExplanation(&text, why))
			compare(t, base+".why.txt", append(text.Bytes(), "-- verdict code: "+why.Verdict.Code+"\n"...))
			require.Equal(t, why.Verdict, view.Verdict)

			if filepath.Base(base) != "past" {
				return
			}
			history := clusterview.BuildHistory("service", "orders", read.Cluster)
			compare(t, base+".history.json", pretty(t, history))
			text.Reset()
			require.NoError(t, clusterview.WriteHistory(&text, history))
			compare(t, base+".history.txt", text.Bytes())
		})
	}
}

func TestOnlyNodesHaveMissingAgents(t *testing.T) {
	t.Parallel()
	read := reading(t, "testdata/healthy.records.json")
	read.Replics.Value.Senders = []pg.Walsender{{Name: "c.2e"}, {Name: "pg_receivewal"}, {Name: "pg_receivewal@15-main.service"}}
	require.Empty(t, clusterview.Build("service", "orders", read).CodedProblems)

	read.Members = slices.DeleteFunc(read.Members, func(h stored.Host) bool { return h.Name == "c" })
	problems := clusterview.Build("service", "orders", read).CodedProblems
	require.Len(t, problems, 1)
	require.EqualValues(t, warn.NodeDown, problems[0].Code)
	require.Regexp(t, "^c: ", problems[0].Text)
}

// TestEndedCluster verifies that nothing asks for the return of a primary that has left, even if its
// store member is down or all agents have stopped.
func TestEndedCluster(t *testing.T) {
	t.Parallel()
	read := reading(t, "testdata/departed.records.json")
	read.Store = &clusterstate.EmbeddedStore{Members: []clusterstate.StoreMember{{Node: "a", Votes: true}}}
	read.Abandoned = true
	listed := clusterview.Build("service", "orders", read)
	require.Equal(t, clusterstate.Unreadable, listed.Verdict.Code)
	codes, _ := warn.Split(slices.Concat(listed.Health.Warnings, listed.CodedProblems))
	require.Equal(t, []string{string(warn.NoWrites), string(warn.UnreadableRecord)}, codes)
	require.Equal(t, listed.Health, inspect.Explain("service", "orders", read).Health)
}

// compareJSON skips a case without a JSON file. The existing files together give every field each
// kind of value that any case has. To add one, create it empty and use -update.
func compareJSON(t *testing.T, file string, value any) {
	t.Helper()
	if _, err := os.Stat(file); !errors.Is(err, os.ErrNotExist) {
		compare(t, file, pretty(t, value))
	}
}

func pretty(t *testing.T, value any) []byte {
	t.Helper()
	data, err := json.MarshalIndent(value, "", "  ")
	require.NoError(t, err)
	return append(data, '\n')
}

// TestDamagedRecords verifies that a View and an Explanation can be built and printed when any
// record is missing, empty or corrupt.
func TestDamagedRecords(t *testing.T) {
	t.Parallel()
	inputs, err := filepath.Glob("testdata/*.records.json")
	require.NoError(t, err)
	keys, err := record.NewKeys("service", "orders")
	require.NoError(t, err)
	for _, input := range inputs {
		values := records(t, input)
		names := slices.Sorted(maps.Keys(values))
		explain := func(damage map[string][]byte) {
			var kvs []dcs.KV
			for i, name := range names {
				value, damaged := damage[name]
				if !damaged {
					value = values[name]
				} else if value == nil {
					continue
				}
				kvs = append(kvs, dcs.KV{Key: keys.Prefix() + name, Value: value, Revision: dcs.Revision(i + 1), Created: dcs.Revision(i + 1)})
			}
			read := clusterstate.Reading{Cluster: stored.Parse(keys, kvs), At: readAt, MaxLag: 1 << 20}
			var text bytes.Buffer
			require.NoError(t, clusterview.WriteTable(&text, clusterview.Build("service", "orders", read)))
			why := inspect.Explain("service", "orders", read)
			require.NotEmpty(t, why.Verdict.Code)
			require.NoError(t, clusterview.WriteExplanation(&text, why))
		}
		for i, one := range names {
			for _, d := range [][]byte{nil, {}, []byte("{"), []byte("{}"), []byte("[]")} {
				explain(map[string][]byte{one: d})
			}
			for _, other := range names[i+1:] {
				if slices.Contains([]string{"testdata/election.records.json", "testdata/switchover-done.records.json"}, input) {
					explain(map[string][]byte{one: nil, other: nil})
				}
			}
		}
	}
}

func compare(t *testing.T, file string, got []byte) {
	t.Helper()
	if *update {
		require.NoError(t, os.WriteFile(file, got, 0o600))
		return
	}
	want, err := os.ReadFile(file)
	require.NoError(t, err, "run go test -update to create the golden file")
	require.Equal(t, string(want), string(got))
}

func TestNode(t *testing.T) {
	t.Parallel()
	view := clusterview.View{Nodes: []view.Node{{Name: "a"}, {Name: "b", Leader: true}}}
	node, ok := view.Node("b")
	require.True(t, ok)
	require.True(t, node.Leader)
	_, ok = view.Node("c")
	require.False(t, ok)
}

// TestUnreachableReplica verifies that a failed probe overrides the record of a replica whose host
// is down. The record remains until the replica's lease expires.
func TestUnreachableReplica(t *testing.T) {
	t.Parallel()
	r := reading(t, "testdata/healthy.records.json")
	r.Probes.Errors = map[string]string{"a": "", "b": "i/o timeout", "c": ""}
	view := clusterview.Build("service", "orders", r)
	b, _ := view.Node("b")
	require.Equal(t, "unreachable", b.State)
	require.Equal(t, "PostgreSQL is not reachable from this host: i/o timeout", b.Why)
	c, _ := view.Node("c")
	require.Equal(t, "streaming", c.State)
	r.Probes.Errors = map[string]string{"a": "i/o timeout", "b": "i/o timeout", "c": "i/o timeout"}
	b, _ = clusterview.Build("service", "orders", r).Node("b")
	require.Equal(t, "streaming", b.State, "probes are inconclusive if no server responds")
}
