package pgctl

import (
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/diagnose"
)

// This file recognizes a standby whose limits are lower than the primary's; see pg.Status.LowLimits.
// Such a standby copies the primary's values from the WAL to its control file before it pauses or
// exits. Every start raises the limits to those values.

// minVersionLimitPause is the first PostgreSQL version in which a running standby pauses instead of
// exiting.
const minVersionLimitPause = 140000

// limitsQuery reads the parameters of datadir.Required as one JSON value, which decodes into
// conf.Limits.
const limitsQuery = `(SELECT json_object_agg(n, current_setting(n)::int) FROM unnest(ARRAY[
 'max_connections', 'max_worker_processes', 'max_wal_senders', 'max_prepared_transactions',
 'max_locks_per_transaction']) n)`

// noteLimits records the limits of a server. They come from the files when the controller starts the
// server, and from the server itself as soon as there is a session.
func (m *postmaster) noteLimits(limits conf.Limits) { m.limits.Store(&limits) }

// lowLimits returns the limits of a standby, which may have exited, that are too low for its WAL.
func (p *server) lowLimits(server *postmaster) []string {
	limits := server.limits.Load()
	if limits == nil {
		return nil
	}
	low := limits.Below(datadir.LeastRequired(p.cfg.DataDir))
	// A primary in crash recovery has its previous values in the control file, and does not need them.
	if len(low) == 0 || !p.filesShowStandby() {
		return nil
	}
	return low
}

// exitedForLimits reports whether low limits explain the exit of a server, which then does not count
// as a crash. Since minVersionLimitPause, a standby that accepts queries pauses instead, and may then
// crash for any reason. Only its log shows that it has exited before it accepted queries.
func (p *server) exitedForLimits(server *postmaster) bool {
	if len(p.lowLimits(server)) == 0 {
		return false
	}
	return p.cfg.version < minVersionLimitPause || diagnose.AbortedForLimits(p.messages(server))
}
