package replace

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/app/statedir"
	"github.com/pghad/pghad/internal/postgres/major"
	"github.com/pghad/pghad/pg/pgctl"
)

// errHangup cancels an upgrade or restore that has not stopped PostgreSQL yet, because nobody would
// be there to complete it.
var errHangup = errors.New("the terminal was lost before PostgreSQL was stopped")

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
	if u.cfg.Postgres.Archive.Command != "" {
		u.Say("note: " + u.backupToolNote())
	}
	report.Warnings, err = u.checkServer(ctx)
	upgraded := u.host.Controller(u.cfg, u.versions.newBin, u.Logger)
	upgraded.DataDir = u.upgrade.Made
	if warning := moduleWarning(ctx, upgraded); err == nil && warning != "" {
		report.Warnings = append(report.Warnings, warning)
	}
	if u.request.Check {
		// The rehearsal can take long, and an agent that restarts in the meantime needs the lock.
		err = errors.Join(err, os.RemoveAll(u.upgrade.Made))
		u.node.Close()
	}
	if err != nil {
		return report, err
	}
	rehearsal, err := u.rehearse(ctx)
	if err == nil {
		report.Downtime = predictDowntime(rehearsal, u.request.Copy)
		report.Warnings = append(report.Warnings, warningsOf(rehearsal)...)
	}
	return report, err
}

// moduleWarning returns a warning if a server of the new version would not protect canceled commits.
func moduleWarning(ctx context.Context, upgraded pgctl.Config) string {
	if err := pgctl.Inspect(upgraded).CheckCommitModule(ctx); err != nil {
		return "on " + upgraded.Name + ", canceled commits will not be protected after the upgrade: " + err.Error()
	}
	return ""
}

func (u *upgrader) backupToolNote() string {
	return fmt.Sprintf("the rehearsal does not test your backup tool; make sure that it supports PostgreSQL %d on every host, or archiving will fail", u.versions.to)
}

// checkServer checks the running server, and initializes the new data directory.
func (u *upgrader) checkServer(ctx context.Context) (warnings []string, err error) {
	v := u.versions
	u.Say(fmt.Sprintf("checking the upgrade from PostgreSQL %d (%s) to %d (%s)", v.from, v.oldBin, v.to, v.newBin))
	if warnings, err = u.checkReplication(ctx); err != nil {
		return warnings, err
	}
	return warnings, u.server.Check(ctx, v.new)
}

func (u *upgrader) recheckServer(ctx context.Context) error {
	_, err := u.checkServer(ctx) // The operator has seen the warnings.
	return err
}

func (u *upgrader) rehearse(ctx context.Context) (major.Rehearsal, error) {
	u.Say("rehearsing the upgrade on a schema-only copy")
	rehearsal, err := u.server.Rehearse(ctx, u.versions.new, u.cfg.Postgres.Parameters)
	if err != nil {
		return rehearsal, fmt.Errorf("the rehearsal failed: %w", err)
	}
	return rehearsal, nil
}

func warningsOf(r major.Rehearsal) []string {
	return strings.FieldsFunc(r.Warnings, func(c rune) bool { return c == '\n' })
}

// checkReplication returns the warnings about slots and subscriptions.
func (u *upgrader) checkReplication(ctx context.Context) ([]string, error) {
	replication, err := u.server.CheckReplication(ctx)
	switch {
	case err != nil:
		return nil, err
	case len(replication.Stalled) > 0:
		remedy := "wait until a replica is streaming"
		if !statedir.AgentRunning(u.cfg) {
			remedy = "start pghad here, " + remedy + ", and then stop pghad again"
		}
		return nil, refused("upgrade", "the failover slots are waiting for these inactive slots in synchronized_standby_slots: "+strings.Join(replication.Stalled, ", ")+"; "+remedy)
	case !u.request.Check:
		return replication.Warnings, u.checkUnread(replication.Unread)
	}
	warnings := replication.Warnings
	for _, name := range replication.Unread {
		warnings = append(warnings, "logical slot "+name+" has unread changes and no consumer; the upgrade is refused until they are read")
	}
	return warnings, nil
}

// downtimeOf predicts the time from the shutdown until the upgraded primary accepts writes.
func downtimeOf(r major.Rehearsal) time.Duration {
	// The server starts twice: in single-user mode to create pghad's roles, and under the agent. The
	// rest is the shutdown, the start of the node, and the wait for a replica or for the operator.
	const overhead = 3 * time.Second
	// Listing the linked files for the replicas, and linking them there, grows like pg_upgrade itself.
	return r.Upgrade*6/5 + 2*r.Restart + overhead
}

// predictDowntime describes the downtime of an offline upgrade.
func predictDowntime(r major.Rehearsal, copies bool) string {
	text := fmt.Sprintf("pg_upgrade took %.1f s in the rehearsal. Expect writes to be unavailable for about %.0f s", r.Upgrade.Seconds(), downtimeOf(r).Seconds())
	if copies {
		text += fmt.Sprintf(", plus the time to copy %d MB", r.DataSize>>20)
	}
	return text + "."
}

// confirm describes the upgrade and prompts for confirmation.
func (u *upgrader) confirm(ctx context.Context, report UpgradeReport) error {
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
	err := u.Confirm(ctx, "Upgrade the cluster "+u.cfg.Cluster+"?")
	select {
	case <-u.Hangup:
		return errHangup
	default:
		return err
	}
}
