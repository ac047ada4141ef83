package ha

import (
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// The methods in this file give a piece what its node would.

func (e *Elector) SetUpstream(upstream func(node string) pg.Upstream) {
	e.node.upstream = func(_ Records, node string) (pg.Upstream, error) { return upstream(node), nil }
}

func (t *QuorumTracker) HoldWidening(reason func() string) {
	t.holdWidening = func(stored.Quorum, pg.SyncSetting) string { return reason() }
}
