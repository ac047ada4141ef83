package daemon

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/timectx"
)

// idleNode takes the place of the node in the REST API while the agent waits for a data
// replacement. It reports the cluster's records and no running server.
type idleNode struct{ status atomic.Pointer[ha.NodeStatus] }

func (n *idleNode) Status() ha.NodeStatus { return *n.status.Load() }

func (*idleNode) Promise(context.Context, ha.PromiseRequest) (ha.Promise, error) {
	return ha.Promise{Why: "the node is waiting for a data replacement"}, nil
}

// restAPI keeps the REST API up from one run of the node to the next. All agents restart their
// nodes together after a data replacement, and clients stop waiting for a primary if no agent
// responds.
type restAPI struct {
	store  dcs.Store
	host   string
	logger *slog.Logger

	current  *peerAPI
	socket   string // the settings of current that cannot change
	stopIdle func() // nil unless the API serves an idleNode
}

// open returns the API for a configuration. It keeps the listener if possible.
func (r *restAPI) open(ctx context.Context, cfg *config.Config) (_ *peerAPI, err error) {
	r.endIdle()
	listen, advertise := cfg.API.Addresses(r.host)
	socket := fmt.Sprintln(listen, advertise, cfg.API.IsZero())
	if l := r.current; l != nil && socket == r.socket {
		credentials := localnode.CredentialsConfig(cfg, l.host, l.logger)
		if err := l.Credentials().Replace(credentials); err == nil {
			return l, nil
		}
	}
	r.current.close()
	r.socket = socket
	r.current, err = openPeerAPI(ctx, cfg, r.host, r.logger)
	return r.current, err
}

func (r *restAPI) endIdle() {
	if r.stopIdle != nil {
		r.stopIdle()
		r.stopIdle = nil
	}
}

func (r *restAPI) close() {
	r.endIdle()
	r.current.close()
}

// serveIdle serves the read-only endpoints and the web UI until the node runs again, so that a
// pending replacement is visible. A failure is only logged, because the replacement does not depend
// on the API.
func (r *restAPI) serveIdle(ctx context.Context, cfg *config.Config) {
	if r.stopIdle != nil {
		return
	}
	node := &idleNode{}
	node.status.Store(&ha.NodeStatus{Name: cfg.Node, Cluster: cfg.Cluster, Timing: cfg.Timing.HA()})
	served, err := r.open(ctx, cfg)
	if served == nil && err == nil {
		return // The API is disabled.
	}
	if err == nil {
		cluster := &clusterWatch{cfg: cfg, store: r.store, node: node, logger: r.logger}
		err = served.serve(node, withExplain(cfg.Namespace, cluster))
	}
	if err != nil {
		r.logger.WarnContext(ctx, "could not serve the REST API during the data replacement", "error", err)
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	var reader sync.WaitGroup
	reader.Go(func() {
		for {
			status := node.Status()
			if now, err := stores.ReadRecords(ctx, cfg, r.store); err != nil {
				status.StoreErr = err.Error()
			} else {
				status.Records = &now
				status.ReadAt = time.Now()
				status.StoreErr = ""
			}
			node.status.Store(&status)
			served.Publish(status)
			if timectx.Pause(ctx, recordPollInterval) != nil {
				return
			}
		}
	})
	r.stopIdle = func() {
		cancel()
		reader.Wait()
	}
}

// recordPollInterval is the interval between reads of the store while no node runs.
const recordPollInterval = 500 * time.Millisecond
