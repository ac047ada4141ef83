package clusterview

import (
	"fmt"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/clusterstate"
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
	// Void describes the last replacement that became void instead of taking effect, or is nil.
	Void *record.VoidReplacement `json:"void"`

	command string // the command whose --finish deletes the previous data
}

func buildData(records record.Cluster) *Data {
	g := records.Generation.Value
	if g.Pending == nil && g.Void == nil && !g.Keeps() {
		return nil
	}
	data := &Data{Generation: g.Number, Cause: string(g.Cause), Node: g.Node, What: g.What, At: g.At, Kept: g.Keeps(), Keeper: g.Keeper, Void: g.Void}
	data.command = clusterstate.FinishCommand(g)
	if p := g.Pending; p != nil {
		data.Pending, data.PendingNode, data.PendingSince = p.What, p.Node, p.At
	}
	return data
}

// dataLines describes the pending replacement, the void replacement and the retained data, as far as
// they exist.
func dataLines(d *Data) (lines []string) {
	if d == nil {
		return nil
	}
	if d.Pending != "" {
		lines = append(lines, clusterstate.DescribePending(record.PendingReplacement{Node: d.PendingNode, What: d.Pending, At: d.PendingSince}))
	}
	if d.Void != nil {
		lines = append(lines, clusterstate.DescribeVoid(*d.Void))
	}
	if d.Kept {
		lines = append(lines, retainedLine(d))
	}
	return lines
}

// retainedLine describes the last replacement, whose previous data the nodes still retain.
func retainedLine(d *Data) string {
	where := ""
	if d.Keeper != "" {
		where = " (complete copy on " + d.Keeper + ")"
	}
	return fmt.Sprintf("%s (on %s at %s); the previous data is retained%s until you run pghad %s --finish", d.What, d.Node, d.At, where, d.command)
}
