package record

import "strings"

// SlotPrefix is the prefix of the replication slots that pghad maintains for nodes.
const SlotPrefix = "pghad_"

// SlotName returns the name of the physical replication slot for a node. Slot names may contain
// only a-z, 0-9 and _, so "_" is escaped as "__" and "-" as "_m". Different nodes never share a
// slot, and ValidName keeps the name within PostgreSQL's limit of 63 bytes.
func SlotName(node string) string { return SlotPrefix + slotEscape.Replace(node) }

var (
	slotEscape   = strings.NewReplacer("_", "__", "-", "_m")
	slotUnescape = strings.NewReplacer("__", "_", "_m", "-")
)

// SlotNode is the inverse of SlotName. It returns false for any other slot.
func SlotNode(slot string) (node string, ok bool) {
	escaped, ok := strings.CutPrefix(slot, SlotPrefix)
	node = slotUnescape.Replace(escaped)
	return node, ok && node != "" && SlotName(node) == slot
}
