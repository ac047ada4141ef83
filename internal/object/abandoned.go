package object

import (
	"context"
	"maps"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/timectx"
)

// Abandoned reports whether the store has sessions that no client renews anymore. No client may be left
// to expire them either, so a short-lived reader would otherwise take their keys for current. The result
// is meant for display, and does not prove that a session has expired.
//
// Abandoned returns at once if a renewal has a recent timestamp. Otherwise the clocks may merely differ,
// so it watches the sessions for up to two thirds of their TTL.
func (s *Store) Abandoned(ctx context.Context) (bool, error) {
	read := func() (map[dcs.SessionID]heartbeat, error) {
		return result(s, call{ctx: ctx, op: "list", on: "sessions"}, func(st *state) (map[dcs.SessionID]heartbeat, error) {
			return maps.Clone(st.Sessions), nil
		})
	}
	before, err := read()
	if err != nil {
		return false, err
	}
	var ttl time.Duration
	for _, session := range before {
		if session.RenewedAt == 0 {
			continue
		}
		if s.cfg.Clock.Since(time.UnixMilli(session.RenewedAt)).Abs() < session.TTL {
			return false, nil
		}
		ttl = max(ttl, session.TTL)
	}
	if ttl == 0 {
		return false, nil
	}
	for range 8 {
		if err := timectx.Sleep(ctx, s.cfg.Clock, ttl/12); err != nil {
			return false, err
		}
		after, err := read()
		if err != nil {
			return false, err
		}
		for id, session := range after {
			if session.Renewals > before[id].Renewals {
				return false, nil
			}
		}
	}
	return true, nil
}
