package clusterview

import (
	"context"
	"fmt"
	"net/http"
	"strings"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/clusterstate"
)

// clusterResponse is the part of a node's response to /cluster that is needed during a store
// outage.
type clusterResponse struct {
	Scope   string               `json:"scope"` // the cluster name
	Verdict clusterstate.Verdict `json:"verdict"`
	Members []struct {
		Name   string `json:"name"`
		Role   string `json:"role"`
		APIURL string `json:"api_url"`
	} `json:"members"`
}

// WithoutStore describes the state of the cluster when the store is unavailable. It queries the local
// node and then the primary, because only the primary knows whether it still accepts writes. It
// returns "" if the local node does not respond. The options locate that node's configuration.
func WithoutStore(ctx context.Context, options config.Options) string {
	options.Asks = true
	cfg, err := config.Load(options)
	if err != nil || cfg.Node == "" {
		return ""
	}
	asker, err := localnode.OpenClient(cfg)
	if err != nil {
		return ""
	}
	defer asker.Close()
	ask := func(node ha.Peer) (status clusterResponse, ok bool) {
		asked, cancel := context.WithTimeout(ctx, 2*cfg.Timing.Request) // the node probes a server before it responds
		defer cancel()
		err := asker.Ask(asked, node, http.MethodGet, "/cluster", nil, &status)
		return status, err == nil && status.Verdict.Text != "" && status.Scope == cfg.Cluster
	}
	own, err := localnode.OwnNode(ctx, cfg)
	if err != nil {
		return ""
	}
	by := own.Name
	status, ok := ask(own)
	if !ok {
		return ""
	}
	for _, m := range status.Members {
		if m.Role != "leader" || m.Name == own.Name {
			continue
		}
		if known, answers := ask(ha.Peer{Name: m.Name, APIURL: m.APIURL}); answers {
			by = m.Name
			status = known
		}
	}
	return fmt.Sprintf("The store is unavailable. Status according to %s:\n  %s", by, strings.Join(append([]string{status.Verdict.Text}, status.Verdict.Details...), "\n  "))
}
