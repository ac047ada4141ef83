package hatest

import (
	"context"
	"time"

	"github.com/pghad/pghad/pg"
)

// archiveTimeout is the time after which pg/pgctl abandons an archive that does not respond.
const archiveTimeout = 20 * time.Second

// FinishArchiving implements pg.Controller. The model archives nothing, so this only counts the
// calls that would have completed it. It times out during the incident "fail NODE archive".
func (c *controller) FinishArchiving(ctx context.Context, lease pg.Warrant) error {
	if err := c.host.failure("archive"); err != nil {
		return c.agent.Effect(ctx, "archive", func() time.Duration { return archiveTimeout }, func() error { return err })
	}
	if err := lease.Check(); err != nil {
		return err
	}
	if c.cluster.Server(c.host.name).Process == pg.ProcessStopped {
		c.servers.finishedArchives++
	}
	return nil
}
