package fitness

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestMaintenanceWarnings(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 12, 24, 12, 0, 0, 0, time.UTC)
	healthy := Maintenance{Version: 150000, Slots: resourceUse{Used: 3, Max: 16}, Senders: resourceUse{Used: 3, Max: 16}}
	with := func(change func(*Maintenance)) Maintenance {
		s := healthy
		change(&s)
		return s
	}
	for name, c := range map[string]struct {
		server Maintenance
		want   string // substring of the only warning; "" if none is expected
	}{
		"no problems":                   {healthy, ""},
		"slots exhausted":               {with(func(s *Maintenance) { s.Slots.Used = 16 }), "raise max_replication_slots"},
		"walsenders exhausted":          {with(func(s *Maintenance) { s.Senders.Used = 16 }), "raise max_wal_senders"},
		"half of the multixact members": {with(func(s *Maintenance) { s.MemberBytes = 10 << 30 }), ""},
		"most of the multixact members": {with(func(s *Maintenance) { s.MemberBytes = 16 << 30 }), "80%"},
		"unlimited multixact members":   {with(func(s *Maintenance) { s.Version, s.MemberBytes = 190000, 16<<30 }), ""},
		"abandoned slot": {
			with(func(s *Maintenance) { s.Unused = []inactiveSlot{{Name: "old", Kept: 551 << 20}} }),
			"replication slot old is inactive and retains more than 512 MB of WAL",
		},
		"briefly disconnected consumer": {with(func(s *Maintenance) { s.Unused = []inactiveSlot{{Name: "cdc", Kept: 20 << 20}} }), ""},
		"slot with lost WAL":            {with(func(s *Maintenance) { s.Unused = []inactiveSlot{{Name: "cdc", Lost: true}} }), "missed changes"},
		"logical slot on a former primary": {
			with(func(s *Maintenance) { s.Standby, s.Unused = true, []inactiveSlot{{Name: "sub", Logical: true}} }), "cannot be used on a replica",
		},
		"logical slot on a standby that supports it": {
			with(func(s *Maintenance) {
				s.Standby, s.Version, s.Unused = true, 160000, []inactiveSlot{{Name: "sub", Logical: true}}
			}), "",
		},
		"collation version mismatch": {
			with(func(s *Maintenance) {
				s.CollationMismatches = []collationMismatch{{Database: "orders", Before: "2.31", Now: "2.36"}}
			}), "collations.sql",
		},
		"abandoned prepared transaction": {
			with(func(s *Maintenance) {
				s.Prepared = []preparedTransaction{{GID: "x1", Since: now.Add(-2 * time.Hour)}}
			}),
			`transaction "x1" has been prepared since 2026-12-24T10:00:00Z`,
		},
		"recently prepared transaction": {with(func(s *Maintenance) {
			s.Prepared = []preparedTransaction{{GID: "x1", Since: now.Add(-time.Minute)}}
		}), ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			warnings := c.server.Warnings(now)
			if c.want == "" {
				require.Empty(t, warnings)
				return
			}
			require.Len(t, warnings, 1)
			require.Contains(t, warnings[0].Text, c.want)
		})
	}
}
