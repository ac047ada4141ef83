package daemon

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/timectx"
)

// idleNode takes the place of the node in the REST API while the agent waits for a data
// replacement. It reports the cluster's records and no running server.
type idleNode struct{ status atomic.Pointer[ha.NodeStatus] }

func (n *idleNode) Status() ha.NodeStatus { return *n.status.Load() }

func (*idleNode) Promise(context.Context, ha.PromiseRequest) (ha.Promise, error) {
	return ha.Promise{Why: "the node is waiting for a data replacement"}, nil
}

// serveIdleAPI serves the read-only endpoints of the REST API and the web UI until stop is called,
// so that a pending replacement is visible although no node runs. A failure is only logged, because
// the replacement does not depend on the API.
func serveIdleAPI(ctx context.Context, cfg *config.Config, at address, store dcs.Store, logger *slog.Logger) (stop func()) {
	node := &idleNode{}
	node.status.Store(&ha.NodeStatus{Name: cfg.Node, Cluster: cfg.Cluster, Timing: cfg.Timing.HA()})
	api, err := openPeerAPI(ctx, cfg, at.host, logger)
	if err == nil {
		err = api.serve(ctx, node, withExplain(cfg.Namespace, &clusterWatch{cfg: cfg, store: store, node: node, logger: logger}))
	}
	if err != nil {
		logger.WarnContext(ctx, "could not serve the REST API during the data replacement", "error", err)
		return api.close
	}
	ctx, cancel := context.WithCancel(ctx)
	var reader sync.WaitGroup
	reader.Go(func() {
		for {
			status := node.Status()
			if now, err := readRecords(ctx, cfg, store); err != nil {
				status.StoreErr = err.Error()
			} else {
				status.Records, status.ReadAt, status.StoreErr = &now, time.Now(), ""
			}
			node.status.Store(&status)
			api.publishStatus(status)
			if timectx.Pause(ctx, recordPollInterval) != nil {
				return
			}
		}
	})
	return func() {
		cancel()
		reader.Wait()
		api.close()
	}
}
