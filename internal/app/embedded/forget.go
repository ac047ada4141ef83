package embedded

import (
	"context"
	"fmt"

	"github.com/pghad/pghad/internal/app/config"
)

// Forget renames the data of this node's member, so that the member next starts without any. It
// fails if the member is running.
func Forget(ctx context.Context, cfg *config.Config) error {
	if err := checkPorts(ctx, cfg); err != nil {
		return fmt.Errorf("the store member may still be running: %w", err)
	}
	return renameData(cfg.DCS.Embedded.DataDir, "forgotten")
}
