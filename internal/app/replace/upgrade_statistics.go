package replace

import (
	"context"
	"os"
	"path/filepath"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg/pgctl"
	"github.com/pghad/pghad/pg/pgctl/major"
)

// statisticsFile returns the path of a file that holds the nonce of an online upgrade until its
// statistics have been collected, so that the collection survives a restart of the agent.
func statisticsFile(cfg *config.Config) string {
	return filepath.Join(cfg.Postgres.StateDir, "analyze-after-upgrade")
}

func (u *upgrader) requestStatistics(context.Context) error {
	return durable.WriteFile(statisticsFile(u.cfg), []byte(u.work.Replacement.Nonce))
}

// collectStatistics collects the planner statistics after an online upgrade on this node.
func (a *Agent) collectStatistics(ctx context.Context, cfg *config.Config, node *ha.Node) {
	nonce, err := os.ReadFile(statisticsFile(cfg))
	if err != nil {
		return // there was no upgrade
	}
	status := node.Status()
	for ; status.Records == nil || !status.Server.GateOpen; status = node.Status() {
		if timectx.Pause(ctx, pausePollInterval) != nil {
			return
		}
	}
	if g := status.Records.Generation.Value; g.Nonce == string(nonce) {
		a.Logger.InfoContext(ctx, "collecting planner statistics after the upgrade")
		server := majorConfig(cfg)
		if server.NewBin, err = pgctl.ResolveBinDir(cfg.Postgres.BinDir, g.Major); err == nil {
			err = major.Analyze(ctx, server)
		}
		switch {
		case ctx.Err() != nil:
			return
		case err != nil:
			a.Logger.ErrorContext(ctx, "could not collect planner statistics", "error", err, "hint", "run vacuumdb --all --analyze-only on the primary")
		default:
			a.Logger.InfoContext(ctx, "collected planner statistics")
		}
	}
	_ = os.Remove(statisticsFile(cfg)) // the next start otherwise repeats the collection
}
