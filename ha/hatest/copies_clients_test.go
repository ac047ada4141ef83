package hatest

import (
	"fmt"
	"time"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/pgmodel"
)

// uniformRowID is the ID of every row with copiesPlan.UniformRows. The model derives the length of
// a commit record from the ID, and this one gives it the length of a checkpoint record.
const uniformRowID = "order"

// startClient starts a client that inserts rows on one host whenever its server accepts them.
func (c *copies) startClient(n *siteNode) {
	var (
		session *pgmodel.Session
		count   uint64
		insert  func()
	)
	name, pauses := clientOf(n), newNoise(c.plan.Seed, streamWorkload)
	insert = func() {
		count++
		id := newDigest().Str(name).Num(count)
		c.world.Quietly(pauses.Of("pause", id).Between(100*time.Millisecond, 300*time.Millisecond), id, insert)
		if session == nil || session.Lost() {
			session, _ = c.cluster.Connect(name, n.name) // the next insert tries again
		}
		rowID := uniformRowID
		if !c.plan.UniformRows {
			rowID = fmt.Sprintf("%s-%d", name, count)
		}
		if session == nil || session.Begin() != nil || session.Insert(rowID) != nil {
			return
		}
		if row, err := session.Commit(); err == nil {
			c.waiting[session.Name()] = row
		}
	}
	insert()
}

// recordAcknowledgment protects an acknowledged commit and credits it to its cluster.
func (c *copies) recordAcknowledgment(e pgmodel.Event) {
	if e.Action != "acknowledge" {
		return
	}
	row, ok := c.waiting[e.Process]
	if !ok {
		return
	}
	delete(c.waiting, e.Process)
	n := c.node(row.Node)
	commit := c.lastCopy.acknowledge(row, n.enabled && c.plan.Mode == quorum.ModeAsync)
	// A visitor that leads in the other store may work for either cluster, because it may have rebuilt
	// its own records there.
	if n.site == n.home || n.site.lockedBy != n {
		n.home.commits, n.home.lastAck = append(n.home.commits, commit), c.world.Now()
	}
	c.result.Commits++
}

func clientOf(n *siteNode) string { return "client-" + n.name }
