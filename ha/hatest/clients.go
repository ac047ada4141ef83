package hatest

import (
	"fmt"
	"strconv"
	"time"

	"github.com/pghad/pghad/internal/pgmodel"
)

// client inserts rows with unique IDs. Like a real client, it finds the primary by trying each
// server until one accepts its insert. A pinned client uses only one server.
type client struct {
	sim     *simulation
	name    string
	pinned  string
	level   pgmodel.Level // synchronous_commit; empty for the server's default
	host    string        // the host of the current session
	session *pgmodel.Session
	next    int // index of the next server to try
	count   int
	asked   time.Duration // when the pending commit was sent; valid while waits is true
	waits   bool
	id      digest
}

// clientTimeout is how long a client waits for a commit before it closes its session.
const clientTimeout = 10 * time.Second

// levels are the synchronous_commit values of the clients in Plan.Careless: two below "on" and one
// above.
var levels = []pgmodel.Level{pgmodel.LevelLocal, pgmodel.LevelRemoteWrite, pgmodel.LevelRemoteApply}

// promised reports whether the durability guarantee covers a commit. A client that lowers
// synchronous_commit gives up the guarantee for that commit only.
func promised(row pgmodel.Commit) bool {
	return row.Level != pgmodel.LevelLocal && row.Level != pgmodel.LevelRemoteWrite
}

func (s *simulation) startClients() {
	s.hosts = s.world.Names()
	for n := range s.plan.Clients {
		s.clients = append(s.clients, &client{sim: s, name: fmt.Sprintf("client%d", n+1), next: n % len(s.hosts)})
	}
	for n := range s.plan.Careless {
		s.clients = append(s.clients, &client{sim: s, name: fmt.Sprintf("careless%d", n+1), next: n % len(s.hosts), level: levels[n%len(levels)]})
	}
	for _, h := range s.hosts {
		s.clients = append(s.clients, &client{sim: s, name: "pinned-" + h, pinned: h})
	}
	for _, c := range s.clients {
		c.id = newDigest().Str(c.name)
		c.sleep()
	}
	if s.plan.consumer {
		s.consume(0)
	}
}

// sleep schedules the client's next action after a random pause.
func (c *client) sleep() {
	c.count++
	w := c.sim.world
	id := c.id.Num(uint64(c.count)) //nolint:gosec // not negative
	every := c.sim.plan.Every
	if c.pinned != "" {
		every *= 4
	}
	w.Quietly(c.sim.workload.Of("pause", id).Between(every/2, every*3/2), id, c.act)
}

func (c *client) act() {
	defer c.sleep()
	switch {
	case c.session == nil:
	case c.session.Lost():
		c.leave()
	case c.session.Busy():
		if c.sim.world.Now()-c.asked > clientTimeout {
			c.session.Close()
			c.leave()
		}
		return
	}
	if c.waits {
		c.waits = false
		c.done(true)
	}
	if c.insert() {
		return
	}
	c.done(false)
}

// leave drops the session. A pending commit counts as failed, although its outcome is unknown.
func (c *client) leave() {
	c.session = nil
	if c.waits {
		c.waits = false
		c.done(false)
	}
}

// done adds an operation to the statistics. It ignores clients that set their own
// synchronous_commit level, and clients that are pinned to one server, which are rejected most of
// the time.
func (c *client) done(ok bool) {
	if c.pinned != "" || c.level != "" {
		return
	}
	c.sim.result.Operations++
	if ok {
		c.sim.result.Succeeded++
	}
}

// insert starts a commit on the current session, or on the next server that accepts it.
func (c *client) insert() bool {
	id := c.name + "-" + strconv.Itoa(c.count)
	if c.session != nil {
		if c.commit(id) {
			return true
		}
		c.session.Close()
		c.session = nil
	}
	hosts := c.sim.hosts
	for range hosts {
		host := c.pinned
		if host == "" {
			host = hosts[c.next]
		}
		session, err := c.sim.servers.cluster.Connect(c.name, host)
		if err == nil {
			if c.level != "" {
				session.SetLevel(c.level)
			}
			c.session, c.host = session, host
			if c.commit(id) {
				return true
			}
			session.Close()
			c.session = nil
		}
		if c.pinned != "" {
			break
		}
		c.next = (c.next + 1) % len(hosts)
	}
	return false
}

func (c *client) commit(id string) bool {
	if c.session.Begin() != nil || c.session.Insert(id) != nil {
		return false
	}
	row, err := c.session.Commit()
	if err != nil {
		return false
	}
	c.sim.oracle.rows[c.session.Name()] = row
	c.asked, c.waits = c.sim.world.Now(), true
	return true
}

// cancelOn makes all waiting clients cancel their commit, regardless of host.
func (s *simulation) cancelOn(host string) {
	for _, c := range s.clients {
		if c.session != nil && c.waits && c.session.Busy() {
			_ = host
			c.session.Cancel()
		}
	}
}
