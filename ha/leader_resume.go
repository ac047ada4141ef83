package ha

import (
	"context"

	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
)

// This file lets a primary continue on its timeline after a planned stop that has ended its term. An
// election would start the server as a standby, which empties its unlogged tables.

// saveShutdown records the end of the active term, if its server was shut down cleanly. After a
// failure, the node takes part in an election instead of resuming.
func (l *leader) saveShutdown(ctx context.Context) {
	ctx, cancel := l.request(context.WithoutCancel(ctx), "reading the control file")
	defer cancel()
	disk, err := l.cfg.Postgres.OnDisk(ctx)
	if err != nil {
		l.cfg.Logger.WarnContext(ctx, "could not read the data directory", "error", err)
		return
	}
	shutdown := localstate.ShutdownOf(l.activeTerm.Term, l.activeTerm.Nonce, disk)
	l.logSaveError(l.memory.Update(func(s *LocalState) { s.Shutdown = shutdown }))
}

// mayRestartAfter returns the value of role.View.MayRestart, given the recorded primary's last term
// and the latest election.
func (l *leader) mayRestartAfter(last stored.Term, election stored.FailoverState) bool {
	shutdown := l.memory.State().Shutdown
	// The first term has no nonce in the history.
	sameNonce := last.Nonce == "" || last.Nonce == shutdown.Nonce
	switch {
	// The server may have committed in a later term, and the host was then restored from a snapshot.
	case last.ID != shutdown.Term || !sameNonce:
		return false
	case l.settings.NoFailover:
		return false
	case election.Open() && election.Requested:
		return false
	default:
		return true
	}
}

// resumeAfterShutdown starts a new term on the same timeline. The leader then starts the server as it
// does after any planned stop.
func (l *leader) resumeAfterShutdown(ctx context.Context, records Records) error {
	bounded, cancel := timectx.With(ctx, l.cfg.Clock, 2*l.cfg.Timing.Request, "acquiring the leader lock")
	defer cancel()
	next, err := l.elector.returnToOffice(bounded, records)
	if err != nil {
		return err
	}
	l.beginTerm(ctx, next)
	l.activeTerm.stop = stopDone
	return nil
}
