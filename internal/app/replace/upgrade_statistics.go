package replace

import (
	"context"
	"os"
	"path/filepath"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/postgres/bindir"
	"github.com/pghad/pghad/internal/postgres/major"
	"github.com/pghad/pghad/internal/timectx"
)

// statisticsFile returns the path of a file that holds the nonce of an online upgrade until its
// statistics have been collected, so that the collection survives a restart of the agent.
func statisticsFile(cfg *config.Config) string {
	return filepath.Join(cfg.Postgres.StateDir, "analyze-after-upgrade")
}

func (u *upgrader) requestStatistics(context.Context) error {
	return durable.WriteFile(statisticsFile(u.cfg), []byte(u.work.Replacement.Nonce))
}

// CollectStatistics collects the planner statistics after an online upgrade on this node. It runs
// alongside the node, and returns at once if there was no upgrade.
func (o *Run) CollectStatistics(ctx context.Context, cfg *config.Config) {
	nonce, err := os.ReadFile(statisticsFile(cfg))
	if err != nil {
		return // there was no upgrade
	}
	status := o.node.Status()
	for ; status.Records == nil || !status.Server.GateOpen; status = o.node.Status() {
		if timectx.Pause(ctx, pausePollInterval) != nil {
			return
		}
	}
	if g := status.Records.Generation.Value; g.Nonce == string(nonce) {
		o.Logger.InfoContext(ctx, "collecting planner statistics after the upgrade")
		server := majorConfig(cfg)
		if server.NewBin, err = bindir.Resolve(cfg.Postgres.BinDir, g.Major); err == nil {
			err = major.Analyze(ctx, server)
		}
		switch {
		case ctx.Err() != nil:
			return
		case err != nil:
			o.Logger.ErrorContext(ctx, "could not collect planner statistics", "error", err, "hint", "run vacuumdb --all --analyze-only on the primary")
		default:
			o.Logger.InfoContext(ctx, "collected planner statistics")
		}
	}
	_ = os.Remove(statisticsFile(cfg)) // the next start otherwise repeats the collection
}
