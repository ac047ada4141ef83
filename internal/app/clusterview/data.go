package clusterview

import (
	"cmp"
	"fmt"

	"github.com/pghad/pghad/ha/view"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
)

// dataLines describes the pending replacement, the void replacement and the retained data, as far
// as they exist.
func dataLines(d *view.Data) (lines []string) {
	if d == nil {
		return nil
	}
	if d.Pending != "" {
		pending := stored.PendingReplacement{Node: d.PendingNode, What: d.Pending, At: d.PendingSince}
		lines = append(lines, clusterstate.DescribePending(pending))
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
func retainedLine(d *view.Data) string {
	where := ""
	if d.Keeper != "" {
		where = " (complete copy on " + d.Keeper + ")"
	}
	line := fmt.Sprintf("%s (on %s at %s); the previous data is retained%s until you run pghad %s --finish", d.What, cmp.Or(d.Node, "all nodes"), d.At, where, d.Command)
	if d.NeedsAll {
		line += " --all"
	}
	if d.Earlier != "" {
		line += ", which also deletes the data needed to undo: " + d.Earlier
	}
	return line
}
