package clusterstate

import (
	"context"
	"net"
	"slices"
	"strconv"
	"sync"

	"github.com/pghad/pghad/ha/quorum"
)

// Ping checks whether the PostgreSQL server at address (host:port) responds.
type Ping func(ctx context.Context, address string) error

// Probes holds the results of contacting the cluster's PostgreSQL servers directly. The records are
// always slightly out of date, and a failed primary stays in them until its lease expires.
type Probes struct {
	By     string            // the node that probed, or "" for a CLI command
	Errors map[string]string // error text by node; "" if the server responded
}

// Probe pings the servers that writes depend on, but only if the records indicate that writes are
// accepted. It returns when all pings have finished or ctx is done.
func (r *Reading) Probe(ctx context.Context, by string, ping Ping) {
	if ping == nil || r.Judge().Code != Accepting || !r.Leader.Held() {
		return
	}
	r.Probes = Probes{By: by, Errors: map[string]string{}}
	var all sync.WaitGroup
	var mu sync.Mutex
	byReplica := by != "" && by != r.Leader.Holder
	for _, h := range r.Members {
		if h.Name == by {
			continue
		}
		if byReplica && h.Name != r.Leader.Holder { // A replica probes only the leader.
			continue
		}
		host, port, err := h.Value.Address()
		if err != nil {
			continue
		}
		all.Go(func() {
			info := ""
			if err := ping(ctx, net.JoinHostPort(host, strconv.Itoa(port))); err != nil {
				info = OneLine(err.Error())
			}
			mu.Lock()
			defer mu.Unlock()
			r.Probes.Errors[h.Name] = info
		})
	}
	all.Wait()
}

// failure returns the error from probing a node's server, or "" if the server responded or was not
// probed.
func (a Probes) failure(node string) string { return a.Errors[node] }

// ProbeError returns the error from probing a node's PostgreSQL server. It returns "" if the server
// responded, if it was not probed, or if the probes are inconclusive.
func (r Reading) ProbeError(node string) string {
	if r.Probes.Inconclusive() {
		return ""
	}
	return r.Probes.failure(node)
}

// Inconclusive reports whether a CLI command probed several servers and none responded. That points
// to a network problem between the command and the servers, not to a problem in the cluster.
func (a Probes) Inconclusive() bool {
	for _, info := range a.Errors {
		if info == "" {
			return false
		}
	}
	return a.By == "" && len(a.Errors) > 1
}

// reachable filters out the members that did not respond to the leader's probes. If the probes came
// from another node or from a CLI command, it returns the list unchanged.
func (r Reading) reachable(members []quorum.Member) []quorum.Member {
	if r.Probes.By != r.Leader.Holder {
		return members
	}
	return slices.DeleteFunc(slices.Clone(members), func(m quorum.Member) bool { return r.Probes.failure(m.Node) != "" })
}
