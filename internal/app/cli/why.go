package cli

import (
	"io"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/inspect"
)

func (a *app) why() *cobra.Command {
	return a.reader(reader{
		use:    "why",
		probes: true,
		short:  "Explain whether the cluster accepts writes, and if not, why",
		long: `why explains the current state of the cluster. The first line says whether the cluster
accepts writes and, if not, why. The rest shows the locks and their holders, the quorum,
the current or last election with its votes and missing voters, the current or last
switchover, maintenance mode, and the status of each node.

The information is reported by the nodes and may be a few seconds old, so why also
checks that the PostgreSQL servers respond. The exit code only indicates whether the
store could be read and the named cluster exists. Scripts should check "verdict" in the
output of -o json.`,
		show: func(namespace, cluster string, reading clusterstate.Reading) (any, func(io.Writer) error) {
			explanation := inspect.Explain(namespace, cluster, reading)
			return explanation, func(w io.Writer) error { return clusterview.WriteExplanation(w, explanation) }
		},
	})
}
