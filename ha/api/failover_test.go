package api_test

import (
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/records"
	"github.com/pghad/pghad/pg"
)

// leaderless is a cluster whose primary a is gone. Election 9 is open, and only b has voted. No
// agent takes over, so a request that names a winner ends with the outcome unknown.
type leaderless struct {
	records.Cluster

	keys    record.Keys
	handler *api.Handler
}

func newLeaderless(t *testing.T) leaderless {
	t.Helper()
	d := newTestStore(t)
	c := leaderless{
		Cluster: records.New(t, d, d.keys),
		keys:    d.keys,
		handler: newHandler(t, api.HandlerConfig{Promiser: member(alwaysPromise), Operator: d.operator}),
	}
	c.Put(map[string]any{c.keys.Leader(): nil, c.keys.Member("a"): nil})
	c.openElection(9)
	c.voteIn(9, "b")
	return c
}

func (c leaderless) openElection(id uint64) {
	c.Put(map[string]any{c.keys.FailoverState(): stored.FailoverState{
		Format: 1, ID: id, Nonce: "n", Phase: stored.PhaseFencing, Electorate: c.Records().Quorum.Value.D(),
		Deadline: record.Duration(10 * time.Second),
	}})
}

func (c leaderless) voteIn(id uint64, node string) {
	c.Put(map[string]any{c.keys.Vote(id, node): stored.Vote{
		Format: 1, ID: id, Nonce: "n", Member: quorum.Member{Node: node, Incarnation: "1"},
		Position: pg.Position{Timeline: 4, LSN: 0x5000000}, HasPosition: true, MayWin: true,
	}})
}

// failover sends a request, and calls meanwhile once the request is waiting.
func (c leaderless) failover(body string, meanwhile func()) apiResult {
	response := make(chan apiResult, 1)
	go func() { response <- send(c.handler, http.MethodPost, "/failover", body) }()
	time.Sleep(time.Second)
	meanwhile()
	return <-response
}

func TestFailoverWithoutVote(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newLeaderless(t)
		before := c.Records()
		for _, body := range []string{
			`{"candidate":"c"}`,
			`{"candidate":"c","allow_data_loss":true}`,
			`{"candidate":"c","allow_data_loss":true,"without_vote":false}`,
			`{"candidate":"c","without_vote":true}`,
			`{"candidate":"a","allow_data_loss":true,"without_vote":true}`, // a is not running
		} {
			answer := send(c.handler, http.MethodPost, "/failover", body)
			require.Equal(t, http.StatusPreconditionFailed, answer.status, body)
			require.Equal(t, "refused", answer.outcome, body)
			require.Equal(t, before.Quorum, c.Records().Quorum, body)
			require.Equal(t, before.Failover, c.Records().Failover, body)
		}
		require.Equal(t, http.StatusBadRequest, send(c.handler, http.MethodPost, "/switchover", `{"leader":"a","without_vote":true}`).status)

		answer := send(c.handler, http.MethodPost, "/failover", `{"candidate":"c","allow_data_loss":true,"without_vote":true}`)
		require.Equal(t, "unknown", answer.outcome, answer.body)
		require.Equal(t, "c", clusterstate.ChosenByOperator(c.Records()).Node)
		require.Equal(t, pg.Timeline(4+clusterstate.TimelineGap), c.Records().Timeline.Value, "the archive was not checked")
	})
}

// TestFailoverPrefersAnElection verifies that the nodes get the chance to elect a primary before the
// data of a candidate without a vote replaces theirs.
func TestFailoverPrefersAnElection(t *testing.T) {
	t.Parallel()
	for _, body := range []string{
		`{"candidate":"c","allow_data_loss":true,"without_vote":true}`,
		`{"candidate":"d","allow_data_loss":true}`,
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newLeaderless(t)
			c.Put(map[string]any{c.keys.Member("d"): stored.Member{Format: 1, Role: "replica", Incarnation: "2", Timeline: 4}})
			answer := c.failover(body, func() {
				require.Zero(t, clusterstate.ChosenByOperator(c.Records()), body)
				c.HandOver()
			})
			require.Equal(t, http.StatusOK, answer.status, answer.body)
			require.Contains(t, answer.body, `"leader":"b"`)
		})
	}
}

// TestFailoverInAnElectionThatWasNotAwaited verifies that without_vote does not apply to a candidate
// that has had no time to vote, because the election was replaced again.
func TestFailoverInAnElectionThatWasNotAwaited(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newLeaderless(t)
		before := c.Records()
		answer := c.failover(`{"candidate":"c","allow_data_loss":true,"without_vote":true}`, func() {
			c.openElection(10)
			time.Sleep(2 * time.Second)
			c.openElection(11)
		})
		require.Equal(t, "refused", answer.outcome, answer.body)
		require.Equal(t, before.Quorum, c.Records().Quorum)
	})
}

func TestFailoverInAReplacedElection(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		body        string
		early, late []string // the nodes that vote in the new election, at once and after a second
		winner      string
		lossy       bool
	}{
		"the new votes suffice": {
			body: `{"candidate":"b"}`, late: []string{"b", "c"}, winner: "b",
		},
		"a late vote makes the loss unnecessary": {
			body: `{"candidate":"b","allow_data_loss":true}`, early: []string{"b"}, late: []string{"c"}, winner: "b",
		},
		"a refusal does not become a loss": {
			body: `{"candidate":"b","allow_data_loss":true}`, late: []string{"b"},
		},
		"without_vote accepts that loss": {
			body: `{"candidate":"b","allow_data_loss":true,"without_vote":true}`, late: []string{"b"}, winner: "b", lossy: true,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newLeaderless(t)
				answer := c.failover(test.body, func() {
					for _, node := range test.early { // These votes become valid together with the election.
						c.voteIn(10, node)
					}
					c.openElection(10)
					time.Sleep(time.Second)
					for _, node := range test.late {
						c.voteIn(10, node)
					}
				})
				state := c.Records().Failover.Value
				require.EqualValues(t, 10, state.ID, answer.body)
				require.Equal(t, test.winner, state.Winner.Node, answer.body)
				require.Equal(t, test.lossy, state.Loss != nil, answer.body)
			})
		})
	}
}

func TestFailoverInterruptedByShutdown(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newLeaderless(t)
		answer := c.failover(`{"candidate":"b"}`, c.handler.Close)
		require.Equal(t, http.StatusServiceUnavailable, answer.status)
		require.Equal(t, "unknown", answer.outcome, answer.body)
	})
}
