package wiring

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/hatest"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgtest"
)

func TestSwitchoverAndFailover(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := hatest.NewFixture(hatest.FixtureConfig{})
		defer f.Close()
		var nodes []*node
		for _, name := range []string{"a", "b", "c"} {
			host := f.Node(name)
			n := &node{
				self: host.Member, store: host.Store, keys: f.Keys, clock: f.Clock, memory: host.Memory,
				locker: host.Locker, postgres: host.Postgres, memberLock: host.MemberLock, following: f.Office.Term,
				upstream: func(source string) (pg.Upstream, error) { return f.Upstream(source, name), nil },
			}
			require.NoError(t, n.init())
			t.Cleanup(n.close)
			nodes = append(nodes, n)
		}
		nodes[0].office = &f.Office

		// run lets the nodes work for a minute. The given node must then accept a commit, and have all
		// earlier ones.
		var commits []pgtest.Commit
		run := func(primary, quorum string) {
			for range 240 {
				for _, n := range nodes {
					if err := n.step(t.Context()); err != nil {
						t.Logf("%s will retry: %v", n.self.Node, err)
					}
				}
				f.Advance(250 * time.Millisecond)
			}
			require.Equal(t, primary, f.Records().Leader.Holder)
			require.Equal(t, quorum, f.Records().Quorum.Value.Config.String())
			commits = append(commits, insert(t, f, primary, quorum))
			for _, commit := range commits {
				require.True(t, f.Servers.Visible(primary, commit))
			}
		}
		run("a", "a.1 + ANY 1 (b.1, c.1)")

		operator, err := admin.NewOperator(admin.OperatorConfig{Store: f.Store.Client("operator"), Keys: f.Keys})
		require.NoError(t, err)
		_, err = operator.ScheduleSwitchover(t.Context(), admin.SwitchoverRequest{To: "c"})
		require.NoError(t, err)
		run("c", "c.1 + ANY 1 (a.1, b.1)")

		f.Crash("c")
		nodes = nodes[:2]
		run("a", "a.1 + ANY 1 (b.1)")
	})
}

// insert commits a row, and requires that the server acknowledges it.
func insert(t *testing.T, f *hatest.Fixture, primary, row string) pgtest.Commit {
	t.Helper()
	session, err := f.Servers.Connect("client", primary)
	require.NoError(t, err)
	defer session.Close()
	require.NoError(t, session.Begin())
	require.NoError(t, session.Insert(row))
	_, err = session.Commit()
	require.NoError(t, err)
	f.Advance(time.Second)
	commit, err := f.Servers.Commit(row)
	require.NoError(t, err)
	require.Equal(t, pgtest.Acked, commit.Outcome)
	return commit
}
