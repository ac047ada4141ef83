package cli

import (
	"io"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/clusterstate"
)

func (a *app) history() *cobra.Command {
	return a.reader(reader{
		use:   "history",
		short: "Show past primaries, and when and why the primary changed",
		long: `history lists the terms of the cluster. A term is a period in which one node is the
leader. For each term it shows the primary, the timeline and its switch point, the
cause, and any data that may have been lost. It then shows the elections of the last
ten terms: why each was started, the votes, and why each node won or lost.

Times come from the nodes' clocks. To see the current state, use pghad why.`,
		show: func(namespace, cluster string, reading clusterstate.Reading) (any, func(io.Writer) error) {
			history := clusterview.BuildHistory(namespace, cluster, reading.Cluster)
			return history, func(w io.Writer) error { return clusterview.WriteHistory(w, history) }
		},
	})
}
