package pgctl_test

import (
	"slices"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// TestRevisionIsWrittenLast verifies that pghad.conf is written after pg_hba.conf, so that the
// revision number in pghad.conf also covers the HBA rules. In the opposite order, client access
// could be reported as closed while clients can still connect.
func TestRevisionIsWrittenLast(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	var written []string
	a := newPrimary(t, "a", func(cfg *pgctl.Config) {
		cfg.Hooks().After = func(name string) {
			if name == "write pg_hba.conf" || name == "write pghad.conf" {
				mu.Lock()
				defer mu.Unlock()
				written = append(written, name)
			}
		}
	})
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	written = nil
	require.NoError(t, a.StartPrimary(a.ctx(), warrant{}, pg.SyncSetting{})) // closes client access
	require.NoError(t, a.OpenGate(a.ctx()))
	mu.Lock()
	defer mu.Unlock()
	rules := 0
	for i, name := range written {
		if name == "write pg_hba.conf" {
			rules++
			require.True(t, slices.Contains(written[i+1:], "write pghad.conf"), "%v", written)
			require.Equal(t, "write pghad.conf", written[i+1], "%v", written)
		}
	}
	require.Equal(t, 2, rules, "%v", written)
}
