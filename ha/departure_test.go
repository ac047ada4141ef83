package ha

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/internal/departure"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// TestOutsiderAnnouncesNoDeparture verifies that the exit of a node that only shares a member's name
// cannot make the primary shut down.
func TestOutsiderAnnouncesNoDeparture(t *testing.T) {
	t.Parallel()
	records := Records{Members: []stored.Host{{Name: "a"}}}
	records.Members[0].Value.APIURL = "https://a"
	records.Quorum.Value.Primary = testMember("a")
	announces := func(stray bool, duplicateOf string) bool {
		n := &Node{env: &env{cfg: NodeConfig{Name: "b", API: struct{ API }{}}}, duplicate: &duplicateDetector{who: duplicateOf}}
		n.status.Records = &records
		n.observed.stray = stray
		_, _, known := n.departureRequest()
		return known
	}
	require.True(t, announces(false, ""))
	require.False(t, announces(true, ""))
	require.False(t, announces(false, "another host"))
}

func TestSuspendedPrimaryDoesNotStopForDepartures(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		lease := newTestLease(t, 1)
		term := &activeTerm{writeLease: lease.Lease}
		term.state.Promoted = true
		term.departures.Announce("b")
		term.departures.Observe(departure.View{Quorum: quorum.Config{K: 1}}, true, false)
		l := &leader{activeTerm: term}
		running := pg.Status{Process: pg.ProcessRunning}
		require.True(t, l.mustStopForDepartures(running))
		loseLease(t, lease)
		require.False(t, l.mustStopForDepartures(running))
	})
}
