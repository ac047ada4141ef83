package healthy_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/test/testbed"
)

// command repeats a pghad command until it succeeds.
func command(name string, args ...string) step {
	return func(ctx context.Context, n *node) error {
		return testbed.Until(ctx, 5*time.Second, "pghad "+name, func(ctx context.Context) error {
			_, err := n.Command(ctx, name, args...)
			return err
		})
	}
}

// reinit re-clones a node, unless pghad has already done so.
func reinit(ctx context.Context, n *node) error {
	if err := n.awaitCommit(ctx); err != nil {
		return err
	}
	if asApplication.try(ctx, n) == nil {
		return nil
	}
	return command("reinit", n.name, "--yes")(ctx, n)
}

// restart restarts a server, unless it already accepts the application. If the node was promoted and
// then replaced by a crashed one, it is preserved, and the runbook for that is a re-clone.
func restart(ctx context.Context, n *node) error {
	if err := n.awaitCommit(ctx); err != nil {
		return err
	}
	return testbed.Until(ctx, time.Second, "the node to rejoin", func(ctx context.Context) error {
		records, err := n.Records(ctx)
		switch own, _ := records.Member(n.name); {
		case err != nil:
			return err
		case own.Preserved != "":
			n.notef("re-cloning %s, which is preserved", n.name)
			return command("reinit", n.name, "--yes")(ctx, n)
		case own.State != "streaming" && records.Leader.Holder != n.name:
			return errors.New("it is not streaming")
		case asApplication.try(ctx, n) != nil:
			return command("restart", n.name, "--yes")(ctx, n)
		}
		return nil
	})
}

// repairCatalog runs an idempotent statement as the superuser. It resorts to single-user mode if no
// server accepts the statement within the time of a failover.
func repairCatalog(database, sql string) step {
	return func(ctx context.Context, n *node) error {
		began, accepted := time.Now(), time.Time{}
		// A primary that has not opened may be replaced, which loses the change. The statement is
		// therefore repeated until the application has committed on the same server.
		return testbed.Until(ctx, time.Second, "the repair", func(ctx context.Context) error {
			for _, name := range n.Servers() {
				if executeIn(database, "SET synchronous_commit = local; "+sql)(ctx, n.node(name)) != nil {
					continue
				}
				if last := n.app.last(); last.server == name && !accepted.IsZero() && last.began.After(accepted) {
					return nil
				}
				accepted = time.Now()
			}
			if accepted.IsZero() && time.Since(began) > bound {
				return testbed.FinalError{Err: n.repairOffline(ctx, database, sql)}
			}
			return errors.New("the application cannot commit")
		})
	}
}

// repairOffline follows the runbook for no_sessions. It pins the last primary with manual failover,
// and runs a statement there in single-user mode.
func (t *trial) repairOffline(ctx context.Context, database, sql string) error {
	setFailover := func(mode string) error {
		return command("edit-config", "--yes", "--wait", "--set", "failover="+mode)(ctx, t.node(t.victim))
	}
	if err := setFailover("manual"); err != nil {
		return err
	}
	records, err := t.Records(ctx)
	if err != nil {
		return err
	}
	history := records.History.Value
	latest := t.node(history[len(history)-1].Primary)
	if err := t.StopAgent(ctx, latest.name); err != nil {
		return err
	}
	t.notef("running %q in single-user mode on %s", sql, latest.name)
	// Single-user mode does not work on a standby.
	if err := ignoreMissing(os.Remove(latest.path("data/standby.signal"))); err != nil {
		return err
	}
	cmd := t.account.Command(filepath.Join(t.binDir, "postgres"), "--single", "-D", latest.path("data"),
		"-c", "exit_on_error=on", "-c", "synchronous_commit=local", database)
	cmd.Stdin = strings.NewReader(sql + "\n")
	return errors.Join(run(cmd), t.Start(), t.awaitCommit(ctx), setFailover("automatic"))
}
