package clusterview

import (
	"strings"

	"github.com/pghad/pghad/ha/view"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/inspect"
)

// View adds what only the text output needs.
type View struct {
	view.View

	// unverified is true if the verdict could not be confirmed because no server was reachable.
	unverified bool
	// shortNames removes incarnation suffixes from text output. It may be nil.
	shortNames *strings.Replacer
}

// Build creates a View from the records.
func Build(namespace, cluster string, reading clusterstate.Reading) View {
	return View{
		View:       inspect.View(namespace, cluster, reading),
		unverified: reading.Probes.Inconclusive(),
		shortNames: clusterstate.ShortNames(reading.Cluster),
	}
}
