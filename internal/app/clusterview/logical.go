package clusterview

import (
	"strings"

	"github.com/pghad/pghad/internal/clusterstate"
)

// slotFate describes what a failover would do to a logical slot.
func slotFate(slot clusterstate.LogicalSlot) string {
	if slot.Survives {
		return "survives a failover"
	}
	return "would not survive a failover: " + slot.Why
}

func writeLogicalSlots(text *strings.Builder, slots []clusterstate.LogicalSlot) {
	if len(slots) == 0 {
		return
	}
	heading(text, "logical slots")
	shown, others := groupedSlots(slots)
	var rows [][]string
	for _, slot := range shown {
		consumer := "no consumer"
		if slot.Active {
			consumer = "consumer connected"
		}
		rows = append(rows, []string{slot.Name, "database " + oneLine(slot.Database), consumer, slotFate(slot)})
	}
	columns(text, rows)
	if others != "" {
		text.WriteString("  " + others + "\n")
	}
}
