package daemon

import (
	"maps"
	"slices"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/pg"
)

// hasLogicalSlots reports whether postgres.slots contains a logical slot.
func hasLogicalSlots(cfg *config.Config) bool {
	slots, _ := ha.ParseSlots(maps.Clone(cfg.Postgres.Slots)) // already validated
	return slices.ContainsFunc(slots, pg.Slot.Logical)
}
