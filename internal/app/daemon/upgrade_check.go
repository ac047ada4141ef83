package daemon

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/pghad/pghad/pg/pgctl/major"
)

// errHangup cancels an upgrade that has not stopped PostgreSQL yet, because nobody would be there
// to start the agent and end the downtime.
var errHangup = errors.New("the terminal was lost before the upgrade started")

// check runs every check that is possible without downtime, including a rehearsal.
func (u *upgrader) check(ctx context.Context) (report UpgradeReport, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() { // exits when check returns
		select {
		case <-u.Hangup:
			cancel(errHangup)
		case <-ctx.Done():
		}
	}()
	v := u.versions
	u.Say(fmt.Sprintf("checking the upgrade from PostgreSQL %d (%s) to %d (%s)", v.from, v.oldBin, v.to, v.newBin))
	if report.Warnings, err = u.checkReplication(ctx); err != nil {
		return report, err
	}
	if u.cfg.Postgres.Archive.Command != "" {
		u.Say(fmt.Sprintf("note: the rehearsal does not test your backup tool; make sure that it supports PostgreSQL %d on every host, or archiving will fail", v.to))
	}
	err = u.server.Check(ctx, v.new)
	if u.request.Check {
		// The rehearsal can take long, and an agent that restarts in the meantime needs the lock.
		err = errors.Join(err, os.RemoveAll(u.work.Made))
		u.node.Close()
	}
	if err != nil {
		return report, err
	}
	u.Say("rehearsing the upgrade on a schema-only copy")
	rehearsal, err := u.server.Rehearse(ctx, v.new, u.cfg.Postgres.Parameters)
	if err != nil {
		return report, fmt.Errorf("the rehearsal failed: %w", err)
	}
	report.Downtime = predictDowntime(rehearsal, u.request.Copy)
	return report, nil
}

// checkReplication returns the warnings about slots and subscriptions.
func (u *upgrader) checkReplication(ctx context.Context) ([]string, error) {
	replication, err := u.server.CheckReplication(ctx)
	switch {
	case err != nil:
		return nil, err
	case len(replication.Stalled) > 0:
		return nil, refused("upgrade", "the failover slots are waiting for these inactive slots in synchronized_standby_slots: "+strings.Join(replication.Stalled, ", ")+
			"; start pghad here, wait until a replica is streaming, and then stop pghad again")
	case !u.request.Check:
		return replication.Warnings, u.checkUnread(replication.Unread)
	}
	warnings := replication.Warnings
	for _, name := range replication.Unread {
		warnings = append(warnings, "logical slot "+name+" has unread changes and no consumer; the upgrade is refused until they are read")
	}
	return warnings, nil
}

// predictDowntime describes the time from the shutdown until the upgraded primary accepts writes,
// provided that the operator starts the agent at once.
func predictDowntime(r major.Rehearsal, copies bool) string {
	// The server starts twice: in single-user mode to create pghad's roles, and under the agent. The
	// rest is the shutdown, the wait for a replica and the start of the agent.
	const overhead = 4 * time.Second
	downtime := r.Upgrade + 2*r.Restart + overhead
	text := fmt.Sprintf("pg_upgrade took %.1f s in the rehearsal. Expect writes to be unavailable for about %.0f s", r.Upgrade.Seconds(), downtime.Seconds())
	if copies {
		text += fmt.Sprintf(", plus the time to copy %d MB", r.DataSize>>20)
	}
	return text + "."
}

// confirm describes the upgrade and prompts for confirmation.
func (u *upgrader) confirm(report UpgradeReport) error {
	for _, warning := range report.Warnings {
		u.Say("warning: " + warning)
	}
	u.Say(report.Downtime)
	u.Say(fmt.Sprintf("PostgreSQL %d will be stopped and upgraded to %d. Clients cannot write until you start pghad here again.", u.versions.from, u.versions.to))
	switch {
	case u.request.Copy:
		u.Say("The old data stays usable, so the disk needs space for both copies.")
	case len(u.replicas()) == 0:
		u.Say("The new data shares its files with the old, and there is no replica. Once it has started, only a backup can undo the upgrade. Use --copy to keep the old data.")
	default:
		u.Say("The new data shares its files with the old. One replica retains its old data for sudo pghad upgrade --undo until you run --finish.")
	}
	err := u.Confirm("Upgrade the cluster " + u.cfg.Cluster + "?")
	select {
	case <-u.Hangup:
		return errHangup
	default:
		return err
	}
}
