package hatest

import (
	"fmt"
	"time"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/pg/pgtest"
)

// uniformRowID is the ID of every row with copiesPlan.UniformRows. The model derives the length of
// a commit record from the ID, and this one gives it the length of a checkpoint record.
const uniformRowID = "order"

// startClient starts a client that inserts rows on one host whenever its server accepts them.
func (c *copies) startClient(n *siteNode) {
	var (
		session *pgtest.Session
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

// recordAcknowledgment assigns an acknowledged commit to the cluster that its server works for.
func (c *copies) recordAcknowledgment(e pgtest.Event) {
	if e.Action != "acknowledge" {
		return
	}
	row, ok := c.waiting[e.Process]
	if !ok {
		return
	}
	delete(c.waiting, e.Process)
	n := c.node(row.Node)
	owner := n.site
	if owner.wiped { // visitors may have rebuilt their own cluster in the empty store
		owner = n.home
	}
	owner.commits = append(owner.commits, c.lastCopy.acknowledge(row, n.enabled && c.plan.Mode == quorum.ModeAsync))
	owner.lastAck = c.world.Now()
	c.result.Commits++
}

func clientOf(n *siteNode) string { return "client-" + n.name }
