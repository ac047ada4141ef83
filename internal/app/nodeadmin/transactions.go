package nodeadmin

import (
	"context"
	"net/http"
	"sync"
	"time"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/timectx"
)

// PlannedStop reports the long transactions that a planned stop of a server aborts.
type PlannedStop struct {
	ui   task.UI
	cfg  *config.Config // with the API credentials; nil if the transactions are unknown
	node ha.Peer
	last clusterview.Transactions
}

// AnnounceStop lists the long transactions on a node, or on the leader if node is empty. A failure is only
// a note, because the operator may be stopping the server for not responding.
func AnnounceStop(ctx context.Context, session *task.Session, node string) *PlannedStop {
	now, err := session.Records(ctx)
	if node == "" {
		node = now.Leader.Holder
	}
	member, _ := now.Member(node)
	s := &PlannedStop{ui: session, node: ha.Peer{Name: node, APIURL: member.APIURL}}
	if err != nil || member.APIURL == "" || member.Server == 0 {
		return s
	}
	options := session.Sources
	options.Asks = true
	if s.cfg, err = config.LoadContext(ctx, options); err == nil {
		s.last, err = s.fetch(ctx)
	}
	if err != nil {
		s.cfg = nil
		session.Sayf("note: could not check for long transactions on %s: %v", node, err)
	}
	for _, text := range s.last.Long {
		session.Sayf("warning: stopping %s will abort %s", node, text)
	}
	return s
}

func (s *PlannedStop) fetch(ctx context.Context) (found clusterview.Transactions, _ error) {
	agent, err := localnode.OpenClient(s.cfg)
	if err != nil {
		return found, err
	}
	defer agent.Close()
	ctx, cancel := context.WithTimeout(ctx, s.cfg.Timing.Request)
	defer cancel()
	err = agent.Ask(ctx, s.node, http.MethodGet, clusterview.TransactionsPath, nil, &found)
	return found, err
}

// Watch keeps the list current until the server stops. The returned function ends that. Unless the same
// server is still running, it reports and returns the transactions that were seen last.
func (s *PlannedStop) Watch(ctx context.Context) (finish func() []string) {
	const interval = time.Second
	if s.cfg == nil {
		return func() []string { return nil }
	}
	running := func(ctx context.Context) bool {
		now, err := s.fetch(ctx)
		if err != nil || now.Started != s.last.Started {
			return false
		}
		s.last = now
		return true
	}
	running(ctx) // The prompt may have taken long.
	polling, cancel := context.WithCancel(ctx)
	var poller sync.WaitGroup
	poller.Go(func() {
		for timectx.Pause(polling, interval) == nil {
			running(polling)
		}
	})
	return sync.OnceValue(func() []string {
		cancel()
		poller.Wait()
		if len(s.last.Long) == 0 || ctx.Err() != nil || running(ctx) {
			return nil
		}
		for _, text := range s.last.Long {
			s.ui.Sayf("warning: aborted on %s, unless it finished in the last second: %s", s.node.Name, text)
		}
		return s.last.Long
	})
}
