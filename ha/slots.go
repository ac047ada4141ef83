package ha

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/pghad/pghad/ha/internal/slots"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/pg"
)

// slotManager maintains the replication slots of the local server, as decided by package slots.
type slotManager struct {
	*env

	state   slots.State
	trouble string // the last logged error
}

// keepSlots updates the slots if an update is due. A slot that cannot be created now is retried
// after the next observation.
func (k *slotManager) keepSlots(ctx context.Context, v observation) {
	view := slots.View{
		Now: k.cfg.Clock.Now(), Every: k.cfg.Timing.RenewEvery, Name: k.cfg.Name, Records: v.records, Server: v.server, Wanted: k.settings.Slots,
	}
	plan := k.state.Step(view)
	if plan.Why == "" {
		return
	}
	asked, cancel := k.request(ctx, "updating replication slots")
	err := k.cfg.Postgres.EnsureSlots(asked, plan.Slots)
	cancel()
	if ctx.Err() != nil {
		return
	}
	k.state.Applied(view, err)
	before := k.trouble
	if k.trouble = ""; err != nil {
		k.trouble = err.Error()
	}
	if err != nil && k.trouble != before {
		k.cfg.Logger.WarnContext(ctx, "could not update replication slots", "error", err)
	}
}

// checkSlots validates the configured permanent slots.
func checkSlots(slots []pg.Slot) error {
	seen := map[string]bool{}
	for _, slot := range slots {
		switch {
		case strings.HasPrefix(slot.Name, record.SlotPrefix):
			return fmt.Errorf("invalid replication slot %s: the prefix %s is reserved for the slots of nodes", slot.Name, record.SlotPrefix)
		case seen[slot.Name]:
			return fmt.Errorf("duplicate replication slot %s", slot.Name)
		}
		seen[slot.Name] = true
	}
	return nil
}

// ParseSlots parses a map from slot names to definitions with pg.ParseSlot, and returns the
// permanent slots sorted by name.
func ParseSlots(texts map[string]string) ([]pg.Slot, error) {
	var slots []pg.Slot
	for _, name := range slices.Sorted(maps.Keys(texts)) {
		slot, err := pg.ParseSlot(name, texts[name])
		if err != nil {
			return nil, err
		}
		slots = append(slots, slot)
	}
	return slots, checkSlots(slots)
}
