package pgctl

import (
	"context"
	"fmt"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/pg"
)

// TestTransfer implements pg.Controller. It does not stream WAL, because the server would list
// the connection as a standby. The output of SHOW ALL is large enough to fill even jumbo frames.
func (c *Controller) TestTransfer(ctx context.Context, up pg.Upstream) error {
	return c.peers.testTransfer(ctx, up)
}

func (p *peers) testTransfer(ctx context.Context, up pg.Upstream) error {
	err := p.tryAccess(ctx, up, "true", func(ctx context.Context, s *client.Session) error {
		var remote pg.Remote
		if err := identifySystem(ctx, s, &remote); err != nil {
			return err
		}
		if _, err := fetchHistory(ctx, s, up.Address(), remote.Lineage.Timeline); err != nil {
			return err
		}
		_, err := s.Rows(ctx, "SHOW ALL")
		return err
	})
	if err != nil {
		return fmt.Errorf("could not transfer data from %s: %w", up.Address(), err)
	}
	return nil
}
