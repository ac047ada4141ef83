package clusterview

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"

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
		APIURL string `json:"api_url"`
	} `json:"members"`
}

// nodeVerdict is one node's verdict. Its Text is "" if the node did not give one.
type nodeVerdict struct {
	clusterstate.Verdict

	node string
}

// certainty ranks verdicts. A primary that accepts writes outranks one that has stopped, because it
// may be the successor.
func (v nodeVerdict) certainty() int {
	switch {
	case v.Text == "":
		return 0
	case v.Code == clusterstate.Unreported:
		return 1
	case v.Code != clusterstate.Accepting:
		return 2
	}
	return 3
}

// WithoutStore describes the state of the cluster when the store is unavailable. It queries the local
// node and then the others, because only a primary knows whether it still accepts writes. It returns ""
// if no node responds. The options locate the local node's configuration.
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
	own, err := localnode.OwnNode(ctx, cfg)
	if err != nil {
		return ""
	}
	var requests sync.WaitGroup
	defer requests.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ask := func(node ha.Peer) (response clusterResponse) {
		ctx, cancel := context.WithTimeout(ctx, 2*cfg.Timing.Request) // the node probes a server before it responds
		defer cancel()
		if err := asker.Ask(ctx, node, http.MethodGet, "/cluster", nil, &response); err != nil || response.Scope != cfg.Cluster {
			return clusterResponse{}
		}
		return response
	}
	local := ask(own)
	others := otherNodes(cfg, own, local)
	verdicts := make(chan nodeVerdict, len(others))
	for _, node := range others {
		requests.Go(func() { verdicts <- nodeVerdict{ask(node).Verdict, node.Name} })
	}
	best := nodeVerdict{local.Verdict, own.Name}
	for i := 0; i < len(others) && best.Code != clusterstate.Accepting; i++ {
		if next := <-verdicts; next.certainty() > best.certainty() {
			best = next
		}
	}
	if best.Text == "" {
		return ""
	}
	return fmt.Sprintf("The store is unavailable. Status according to %s:\n  %s", best.node, strings.Join(append([]string{best.Text}, best.Details...), "\n  "))
}

// otherNodes returns the nodes that the local one has listed. If it knows none, their APIs are assumed
// to be on the saved hosts, with the local API's port.
func otherNodes(cfg *config.Config, own ha.Peer, local clusterResponse) (nodes []ha.Peer) {
	for _, m := range local.Members {
		if m.Name != own.Name {
			nodes = append(nodes, ha.Peer{Name: m.Name, APIURL: m.APIURL})
		}
	}
	api, err := url.Parse(own.APIURL)
	if err != nil || len(nodes) > 0 {
		return nodes
	}
	for name, address := range SavedAddresses(cfg) {
		if server, err := url.Parse(address); err == nil && server.Host != "" && name != own.Name {
			api.Host = net.JoinHostPort(server.Hostname(), api.Port())
			nodes = append(nodes, ha.Peer{Name: name, APIURL: api.String()})
		}
	}
	return nodes
}
