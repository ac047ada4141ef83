package pgctl_test

import (
	"flag"
	"slices"
	"testing"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
	"github.com/pghad/pghad/pg/pgtest"
)

var (
	record   = flag.String("record", "", "directory in which to record the conformance traces of real servers")
	fullSize = flag.Bool("full", false, "run the conformance suite at full size")
	atOnce   = flag.Int("at-once", 8, "number of conformance recipes to run concurrently")
	scripts  = flag.Int("scripts", 0, "number of random scripts to run instead of the recipes")
	first    = flag.Uint64("first", 1, "seed of the first random script")
)

// TestConformance runs the pgtest recipes (test scenarios) against real servers. It verifies that
// the servers behave as expected and do nothing that the simulated model does not allow. See
// docs/testing.md for how to run it.
func TestConformance(t *testing.T) {
	t.Parallel()
	bin := needPostgres(t)
	pgtest.Run(t, pgtest.Suite{
		BinDir: bin,
		New: func(t *testing.T, host pgtest.Host) pg.Controller {
			t.Helper()
			return newNode(t, host.Name, func(cfg *pgctl.Config) {
				cfg.DataDir = host.DataDir
				cfg.StateDir = host.StateDir
				cfg.Port = host.Port
				cfg.ReplicationUser = host.ReplicationUser
				cfg.ReplicationPassword = host.ReplicationPassword
				cfg.InitArgs = host.InitArgs
				cfg.Parameters = host.Parameters
				cfg.HBA = host.HBA
				cfg.StreamTimeout = host.StreamTimeout
			}).Controller
		},
		Skip: func(recipe string) string {
			if prove.Enabled() || slices.Contains(quickRecipes, recipe) {
				return ""
			}
			return "slow recipe; run it with PGHAD_PROVE=1 or with: make prove PART=conformance"
		},
		AtOnce:    *atOnce,
		FullSize:  *fullSize,
		Scripts:   *scripts,
		FirstSeed: *first,
		RecordTo:  *record,
	})
}

// quickRecipes lists the recipes that run by default. `make exhaustive` runs one for each kind of
// state change, and `make prove PART=conformance` runs all recipes.
var quickRecipes = prove.Size([]string{"C01-seen-on-a-standby", "C24-promote", "C24-rewind"}, []string{
	"C01-seen-on-a-standby", "C03-restart", "C04-names", "C09-half-a-record", "C11-before-the-record", "C13-past-the-fork",
	"C16-fast-stop", "C20-slots", "C22-source-is-promoted", "C24-promote", "C24-rewind", "X01-paused",
})
