package daemon

import (
	"context"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/member"
)

// ForgetEmbedded discards this node's copy of the embedded store, after confirm has succeeded. The
// store is unavailable while the agents are stopped, so its records cannot be deleted through it.
func ForgetEmbedded(ctx context.Context, cfg *config.Config, confirm func() error) error {
	if agentRunning(cfg) {
		return refused("forget", "pghad is running on this node; stop it on every node first")
	}
	if err := confirm(); err != nil {
		return err
	}
	return member.Forget(ctx, cfg)
}
