package pgctl

import (
	"context"
	"strings"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/pg"
)

// withdrawIfBroken restarts a standby without its TCP listener if it refuses every login. Drivers with
// several hosts skip a server that is down, but give up at one that returns an error, so they would
// not reach the new primary. The standby still streams and acknowledges commits, and OpenGate
// restores the listener.
func (l *launcher) withdrawIfBroken(ctx context.Context, up pg.Upstream) error {
	if up.IsZero() || l.settings.current().Withdrawn || !l.refusesEveryone(ctx) {
		return nil
	}
	l.log.Warn("restarting PostgreSQL without its TCP listener because it refuses every login")
	if err := l.stopForRestart(ctx); err != nil {
		return err
	}
	return l.relaunch(ctx, func(s *conf.State) {
		standbyOf(up)(s)
		s.Withdrawn = true
	})
}

// refusesEveryone reports whether logins fail before authentication. An unknown role then gets the
// same error as the controller. A lack of connection slots does not count, because it shows that
// clients are connected.
func (l *launcher) refusesEveryone(ctx context.Context) bool {
	const invalidAuthorization = "28"
	code := l.server.sessionFailure(l.server.running()).Code
	if code == "" || code == client.TooManyConnections || strings.HasPrefix(code, invalidAuthorization) {
		return false
	}
	stranger, err := l.sessions.connectTo(ctx, "pg_unknown", l.cfg.Database) // the prefix is reserved
	if err == nil {
		stranger.Close()
	}
	return client.SQLState(err) == code
}

// restoreListener restarts a standby that was withdrawn.
func (l *launcher) restoreListener(ctx context.Context) error {
	settings := l.settings.current()
	if !settings.Withdrawn || l.server.running() == nil || !l.server.filesShowStandby() {
		return nil
	}
	l.log.Info("restarting PostgreSQL to restore its TCP listener")
	if err := l.stopForRestart(ctx); err != nil {
		return err
	}
	return l.relaunch(ctx, standbyOf(settings.Upstream))
}
