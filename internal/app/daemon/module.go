package daemon

import (
	"context"
	"os"
	"path/filepath"
	"slices"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/pg/pgctl"
)

// commitModule returns the value of pgctl.Config.CommitModule. These are the locations that make build,
// the archive and the packages use. A build from PGXS comes first, because it was made for these binaries,
// which may be a fork of PostgreSQL.
func commitModule(cfg *config.Config) (paths []string) {
	const file = "{major}/pghad_hold.so"
	if !cfg.Postgres.ProtectCommits {
		return nil
	}
	paths = []string{"$libdir/pghad_hold"}
	if program, err := os.Executable(); err == nil {
		paths = append(paths, filepath.Join(filepath.Dir(program), "modules", file), filepath.Join(filepath.Dir(program), "../lib/pghad", file))
	}
	return slices.Compact(append(paths, "/usr/lib/pghad/"+file))
}

// protectionWarnings explains how to protect canceled commits, if the node's running server does not.
func protectionWarnings(ctx context.Context, cfg *config.Config, store dcs.Store) []config.Problem {
	now, _ := stores.ReadRecords(ctx, cfg, store) // Check reports an unavailable store.
	own, _ := now.Member(cfg.Node)
	if cfg.Witness.Enabled || cfg.Mode == string(quorum.ModeAsync) || own.ProtectsCommits || !holdsData(cfg) {
		return nil
	}
	remedy := "run sudo pghad restart"
	if !cfg.Postgres.ProtectCommits {
		remedy = "run sudo pghad edit-config --set postgres.protect_commits=true, and then sudo pghad restart"
	} else if err := pgctl.CheckCommitModule(ctx, localServer(cfg)); err != nil {
		remedy = err.Error() + `; see "Canceled commits" in /usr/share/doc/pghad/docs/exceptions.md`
	} else if own.Server == 0 {
		return nil
	}
	return []config.Problem{cfg.Remark("postgres.protect_commits", "a failover can lose commits whose clients have timed out; "+remedy)}
}
