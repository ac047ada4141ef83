package ha

import "github.com/pghad/pghad/pg"

// PostgresController controls the local PostgreSQL server: it starts, stops, isolates, promotes,
// rewinds and clones it. pgctl.New returns a controller for a real server, and package pg/pgtest
// provides a modeled one. See [pg.Controller] for its methods.
type PostgresController = pg.Controller

// The interfaces that make up a [PostgresController]. Each piece needs only some of them.
type (
	// Observer reports the state of the server.
	Observer = pg.Observer
	// Starter starts and stops the server.
	Starter = pg.Starter
	// Yielder stops a primary so that another server can continue from the end of its WAL.
	Yielder = pg.Yielder
	// Fencer stops a standby from receiving WAL during an election.
	Fencer = pg.Fencer
	// Promoter promotes a fenced standby.
	Promoter = pg.Promoter
	// Follower points a standby at its upstream server.
	Follower = pg.Follower
	// Rebuilder rewinds or re-clones the local data from another server.
	Rebuilder = pg.Rebuilder
	// SyncSetter reads and changes synchronous_standby_names.
	SyncSetter = pg.SyncSetter
	// SlotKeeper manages replication slots.
	SlotKeeper = pg.SlotKeeper
	// Gatekeeper opens and closes client access.
	Gatekeeper = pg.Gatekeeper
)

// Optional interfaces of a [PostgresController].
type (
	// StreamChecker diagnoses why a standby is not streaming.
	StreamChecker = pg.StreamChecker
	// AccessKeeper ensures that the servers can connect to each other.
	AccessKeeper = pg.AccessKeeper
	// Pinger checks whether another server responds.
	Pinger = pg.Pinger
	// DeadlineSetter has a guard stop the server at a deadline, even if this process cannot.
	DeadlineSetter = pg.DeadlineSetter
	// DeadlineShortener is a DeadlineSetter that can also move the deadline earlier.
	DeadlineShortener = pg.DeadlineShortener
)
