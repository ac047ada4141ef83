package inspect

import (
	"fmt"
	"strings"

	"github.com/pghad/pghad/ha/view"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
)

func buildData(records stored.Cluster) *view.Data {
	g := records.Generation.Value
	if g.Pending == nil && g.Void == nil && !g.Keeps() {
		return nil
	}
	data := &view.Data{
		Generation: g.Number,
		Cause:      string(g.Cause),
		Node:       g.Node,
		What:       g.What,
		At:         g.At,
		Kept:       g.Keeps(),
		Keeper:     g.Keeper,
		Void:       g.Void,
	}
	data.Command = clusterstate.FinishCommand(g)
	_, data.NeedsAll = UnfinishedByOther(g, data.Command)
	var earlier []string
	for _, unfinished := range UnfinishedBefore(g) {
		earlier = append(earlier, fmt.Sprintf("%s (at %s)", unfinished.What, unfinished.At))
	}
	data.Earlier = strings.Join(earlier, ", ")
	if p := g.Pending; p != nil {
		data.Pending = p.What
		data.PendingNode = p.Node
		data.PendingSince = p.At
	}
	return data
}

// UnfinishedBefore returns the earlier replacements whose previous data is deleted together with
// that of g, newest first. Finishing a replacement also finishes all earlier ones.
func UnfinishedBefore(g stored.Generation) (earlier []stored.Generation) {
	for ; g.Keeps() && g.Previous != nil && g.Previous.Keeps(); g = *g.Previous {
		earlier = append(earlier, *g.Previous)
	}
	return earlier
}

// UnfinishedByOther returns the newest unfinished replacement that does not belong to the given command,
// which is "upgrade" or "restore".
func UnfinishedByOther(newest stored.Generation, command string) (stored.Generation, bool) {
	for _, g := range append([]stored.Generation{newest}, UnfinishedBefore(newest)...) {
		if g.Keeps() && clusterstate.FinishCommand(g) != command {
			return g, true
		}
	}
	return stored.Generation{}, false
}
