package pgmodel

import (
	"context"
	"fmt"

	"github.com/pghad/pghad/pg"
)

// WitnessController controls a node whose Node.Witness is set. Its server is modeled as a standby
// that reports no replay position, removes WAL only as KeepWAL allows, and cannot be promoted.
type WitnessController struct{ *Controller }

// Supports implements pg.Controller.
func (w WitnessController) Supports(feature pg.Feature) bool {
	return feature == pg.FeatureWitness || w.Controller.Supports(feature)
}

// KeepWAL implements pg.Controller. Unlike a real witness, it keeps no margin: it immediately removes
// everything before the last record that ends at or before the position.
func (w WitnessController) KeepWAL(_ context.Context, from pg.LSN) {
	locked(w.c, func() bool {
		w.s.needed = from
		if p := w.s.proc; p != nil && !p.postmaster.read.Upstream.IsZero() {
			w.s.trim(from)
		}
		return true
	})
}

func (s *server) trim(needed pg.LSN) {
	w := &s.disk.wal
	if last := w.before(min(needed, w.durable)); last != nil {
		w.from = max(w.from, last.Start)
	}
}

// needsData returns an error if the server is a witness.
func (s *server) needsData() error {
	if s.Witness {
		return fmt.Errorf("%s is a witness: %w", s.Name, pg.ErrUnsupported)
	}
	return nil
}
