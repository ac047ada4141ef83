package ha

import (
	"context"
	"fmt"

	"github.com/pghad/pghad/ha/internal/follow"
	"github.com/pghad/pghad/pg"
)

// replayAtOnce disables the replay delay of a delayed standby until it streams again.
func (f *follower) replayAtOnce(ctx context.Context, up pg.Upstream, why string) error {
	f.cfg.Logger.WarnContext(ctx, "commits are waiting for this replica; temporarily disabling its replay delay", "primary", up.Address(), "reason", why)
	up.NoDelay = true
	if err := f.cfg.Effects.Run("follow/replay", func() error { return f.cfg.Postgres.Follow(ctx, up) }); err != nil {
		return fmt.Errorf("could not disable the replay delay: %w", err)
	}
	f.replica.Replays()
	return nil
}

// replayLater restores the replay delay.
func (f *follower) replayLater(ctx context.Context, up pg.Upstream) error {
	if err := f.cfg.Effects.Run("follow/delay", func() error { return f.cfg.Postgres.Follow(ctx, up) }); err != nil {
		return fmt.Errorf("could not restore the replay delay: %w", err)
	}
	f.replica.Delay = follow.ReplayDelay{}
	return nil
}
