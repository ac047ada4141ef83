package daemon

import (
	"context"
	"fmt"

	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/embedded"
	"github.com/pghad/pghad/internal/app/statedir"
)

// ForgetEmbedded discards this node's copy of the embedded store if the confirm function returns
// nil. The records cannot be deleted with store requests, because the embedded store is unavailable
// while the agents are stopped.
func ForgetEmbedded(ctx context.Context, cfg *config.Config, confirm func() error) error {
	if statedir.AgentRunning(cfg) {
		return fmt.Errorf("forget %w: pghad is running on this node; stop it on every node first", admin.ErrRefused)
	}
	if err := confirm(); err != nil {
		return err
	}
	return embedded.Forget(ctx, cfg)
}
