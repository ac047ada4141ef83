package ha_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/pg"
)

// TestConfirmed verifies that a position must satisfy the record, the setting that the tracker has
// seen, and the setting of the session that read the view.
func TestConfirmed(t *testing.T) {
	t.Parallel()
	of := func(k int, names ...string) quorum.Config {
		config := quorum.Config{Mode: quorum.ModeQuorum, Primary: member("a.1"), K: k}
		for _, name := range names {
			config.Members = append(config.Members, member(name))
		}
		return config
	}
	both, onlyC, alone := of(1, "b.1", "c.1"), of(1, "c.1"), of(0)
	senders := []pg.Walsender{{Name: "b.1", Flush: 90}, {Name: "c.1", Flush: 70}, {Name: "subscriber", Flush: 100}}
	for name, c := range map[string]struct {
		recorded, inForce, session quorum.Config
		want                       pg.LSN
	}{
		"steady":                         {both, both, both, 90},
		"the record is stricter":         {onlyC, both, both, 70},
		"the session is stricter":        {both, both, onlyC, 70},
		"the session has an old setting": {both, onlyC, both, 70},
		"the setting was cleared":        {both, alone, alone, 90},
		"a member is disconnected":       {of(1, "d.1"), both, both, 0},
		"no standby is required":         {alone, alone, alone, 100},
	} {
		server := newSyncServer("b.1", "c.1")
		server.setting, server.refuse = c.inForce.Setting(), pg.ErrNotRunning // keep the setting as it is
		r := newTrackerRig(t, server, c.recorded)
		view := pg.SyncView{Setting: c.session.Setting(), Flush: 100, Senders: senders}
		require.Zero(t, r.tracker.Confirmed(view), "%s: before the first step", name)
		_, _ = r.step() // fails if it tries to change the setting
		require.Equal(t, c.want, r.tracker.Confirmed(view), name)
	}
}
