package daemon

import (
	"context"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/member"
)

// ForgetEmbedded discards this node's copy of the embedded store if the confirm function returns
// nil. The records cannot be deleted with store requests, because the embedded store is unavailable
// while the agents are stopped.
func ForgetEmbedded(ctx context.Context, cfg *config.Config, confirm func() error) error {
	if agentRunning(cfg) {
		return refused("forget", "pghad is running on this node; stop it on every node first")
	}
	if err := confirm(); err != nil {
		return err
	}
	return member.Forget(ctx, cfg)
}
