package pgctl

import (
	"context"
	"fmt"

	"github.com/pghad/pghad/pg"
)

var _ pg.TransferTester = (*Controller)(nil)

// transferQuery returns enough data to fill the largest packets, including jumbo frames.
const transferQuery = "SELECT repeat('x', 16384)"

// TestTransfer implements pg.TransferTester.
func (c *Controller) TestTransfer(ctx context.Context, up pg.Upstream) error {
	s, remote, err := c.peers.openReplication(ctx, up)
	if err == nil {
		defer s.Close()
		_, err = fetchHistory(ctx, s, up.Address(), remote.Lineage.Timeline)
	}
	if err == nil {
		_, err = s.Row(ctx, transferQuery)
	}
	if err != nil {
		return fmt.Errorf("could not transfer data from %s: %w", up.Address(), err)
	}
	return nil
}
