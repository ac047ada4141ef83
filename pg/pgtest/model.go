package pgtest

import "github.com/pghad/pghad/internal/pgmodel"

type (
	// Config configures the model. Set hatest.Config.Postgres to &Config{} to give each simulated
	// host a server.
	Config = pgmodel.Config

	// Cluster is a set of modeled servers. Server returns the true state of one, and Ledger the
	// outcome of every commit. Contains and Visible report whether a server stores a commit and shows
	// it to clients. Connect opens a client session. Freeze, Thaw, KillPostmaster, KillBackend,
	// CrashNode and LoseDisk inject faults.
	Cluster = pgmodel.Cluster

	// Controller implements pg.Controller for one modeled server.
	Controller = pgmodel.Controller

	// Commit is a transaction in the ledger of a [Cluster]. Its Outcome is [Acked] if the client was
	// told that it succeeded.
	Commit = pgmodel.Commit
)

// Acked is the outcome of a [Commit] that the server has acknowledged to its client.
const Acked = pgmodel.Acked
