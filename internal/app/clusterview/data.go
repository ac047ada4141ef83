package clusterview

import (
	"fmt"

	"github.com/pghad/pghad/ha/record"
)

// Data describes the most recent or pending data replacement (a major upgrade or a restore). The
// JSON format is stable.
type Data struct {
	Generation uint64 `json:"generation"` // 0 before the first replacement
	Cause      string `json:"cause"`      // upgraded, restored or taken-back
	Node       string `json:"node"`       // the node that provided the new data
	What       string `json:"what"`
	At         string `json:"at"`   // RFC 3339
	Kept       bool   `json:"kept"` // the nodes still retain the previous data
	// Keeper is the node whose data from before the replacement is guaranteed to remain usable, or
	// "" if that node is unknown.
	Keeper string `json:"keeper"`
	// Pending describes the replacement that has been running on PendingNode since PendingSince. It
	// is "" if none is running.
	Pending      string `json:"pending"`
	PendingNode  string `json:"pending_node"`
	PendingSince string `json:"pending_since"`
}

func buildData(records record.Cluster) *Data {
	g := records.Generation.Value
	if g.Pending == nil && !g.Keeps() {
		return nil
	}
	data := &Data{Generation: g.Number, Cause: string(g.Cause), Node: g.Node, What: g.What, At: g.At, Kept: g.Keeps(), Keeper: g.Keeper}
	if p := g.Pending; p != nil {
		data.Pending, data.PendingNode, data.PendingSince = p.What, p.Node, p.At
	}
	return data
}

func dataLine(d *Data) string {
	if d.Pending != "" {
		return fmt.Sprintf("%s (in progress on %s since %s); writes resume when pghad is running there again", d.Pending, d.PendingNode, d.PendingSince)
	}
	command := "upgrade"
	if d.Cause == string(record.GenerationRestored) {
		command = "restore"
	}
	where := ""
	if d.Keeper != "" {
		where = " (complete copy on " + d.Keeper + ")"
	}
	return fmt.Sprintf("%s (on %s at %s); the previous data is retained%s until you run pghad %s --finish", d.What, d.Node, d.At, where, command)
}
