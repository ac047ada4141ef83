package manualfailover_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/memory"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/manualfailover"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/records"
	"github.com/pghad/pghad/pg"
)

// cluster is a cluster without a leader or agents, and a failover to b that allows data loss.
type cluster struct {
	records.Cluster

	keys record.Keys
	cfg  manualfailover.Config
}

func newCluster(t *testing.T) *cluster {
	t.Helper()
	keys, err := record.NewKeys("service", "orders")
	require.NoError(t, err)
	servers := memory.New(memory.Config{Clock: clock.New()})
	t.Cleanup(servers.Close)
	store := servers.Client("operator")
	operator, err := admin.NewOperator(admin.OperatorConfig{Store: store, Keys: keys})
	require.NoError(t, err)
	c := &cluster{Cluster: records.New(t, store, keys), keys: keys}
	c.Put(map[string]any{keys.Leader(): nil})
	c.cfg = manualfailover.Config{
		Operator:      operator,
		Request:       admin.FailoverRequest{Candidate: "b", AllowLoss: true},
		Timeout:       time.Minute,
		ConfirmWinner: func(context.Context, admin.FailoverPreview) error { return nil },
	}
	return c
}

// openElection opens an election as the nodes would. Only b votes.
func (c *cluster) openElection(id uint64) {
	b := quorum.Member{Node: "b", Incarnation: "1"}
	c.Put(map[string]any{
		c.keys.FailoverState(): stored.FailoverState{
			Format: 1, ID: id, Nonce: "n", Phase: stored.PhaseFencing, Electorate: c.Records().Quorum.Value.D(),
		},
		c.keys.Vote(id, "b"): stored.Vote{
			Format: 1, ID: id, Nonce: "n", Member: b, Position: pg.Position{Timeline: 4, LSN: 5}, HasPosition: true, MayWin: true,
		},
	})
}

func TestElectionIsReplacedDuringTheArchiveCheck(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.openElection(9)
		checks := 0
		c.cfg.CheckArchive = func(context.Context, pg.Position) *manualfailover.Archive {
			checks++
			c.openElection(10)
			return &manualfailover.Archive{Highest: 40}
		}
		_, err := manualfailover.Run(t.Context(), c.cfg)
		var unfinished *manualfailover.UnfinishedError
		require.ErrorAs(t, err, &unfinished, "no agent is running to take over")
		require.True(t, unfinished.TimedOut)
		require.Equal(t, 1, checks)
		now := c.Records()
		require.EqualValues(t, 10, now.Failover.Value.ID)
		require.Equal(t, "b", now.Failover.Value.Winner.Node)
		require.Equal(t, pg.Timeline(40), now.Timeline.Value)
	})
}

func TestNodesOpenAnElectionAtTheSameTime(t *testing.T) {
	t.Parallel()
	for retries, winner := range []string{"", "b"} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t)
			c.cfg.OpenRetries = retries
			c.cfg.ConfirmElection = func(context.Context, admin.FailoverPreview) error {
				c.openElection(9)
				return nil
			}
			_, err := manualfailover.Run(t.Context(), c.cfg)
			require.Equal(t, retries == 0, errors.Is(err, dcs.ErrConflict), err)
			require.Equal(t, winner, c.Records().Failover.Value.Winner.Node)
		})
	}
}

func TestDeclinedStepWritesNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.cfg.ConfirmElection = func(context.Context, admin.FailoverPreview) error { return errors.New("no") }
		c.cfg.ConfirmWinner = c.cfg.ConfirmElection
		var declined *manualfailover.DeclinedError
		_, err := manualfailover.Run(t.Context(), c.cfg)
		require.ErrorAs(t, err, &declined)
		require.EqualValues(t, 8, c.Records().Failover.Value.ID)

		c.openElection(9)
		_, err = manualfailover.Run(t.Context(), c.cfg)
		require.ErrorAs(t, err, &declined)
		require.Equal(t, stored.PhaseFencing, c.Records().Failover.Value.Phase)
	})
}
