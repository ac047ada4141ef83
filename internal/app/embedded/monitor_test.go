package embedded_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/embedded"
	"github.com/pghad/pghad/internal/test/testbed"
)

// TestMonitor verifies that the checks of a healthy store open no connections, and that the open
// connections neither hide a failure nor cause one.
func TestMonitor(t *testing.T) {
	t.Parallel()
	files, err := testbed.NewCertificate(t.TempDir())
	require.NoError(t, err)
	all := threeNodes(t, "https", "PGHAD_DCS_TLS_CA_FILE="+files.CA, "PGHAD_DCS_TLS_CERT_FILE="+files.Cert, "PGHAD_DCS_TLS_KEY_FILE="+files.Key)
	stops := []func(){run(t, all[0]), run(t, all[1]), run(t, all[2])}
	agent := *all[0]
	agent.DCS.TLS.KeyFile = filepath.Join(t.TempDir(), "key")
	require.NoError(t, os.Symlink(files.Key, agent.DCS.TLS.KeyFile))

	var lister, inquirer embedded.Monitor
	defer lister.Close()
	defer inquirer.Close()
	responding := func() (n int) {
		members, _ := lister.Members(t.Context(), &agent) // There are no members after an error.
		for _, m := range members {
			if m.Responds() {
				n++
			}
		}
		return n
	}
	answers := func() bool {
		_, err := inquirer.Inquire(t.Context(), &agent, "c")
		return err == nil
	}
	healthy := func() bool { return responding() == 3 && answers() }
	// Every TLS handshake reads the key. The attempt is repeated because a slow response makes a
	// Monitor reconnect.
	reusesConnections := func() bool {
		if !healthy() || !healthy() { //nolint:staticcheck // the second check establishes the connections
			return false
		}
		require.NoError(t, os.Remove(agent.DCS.TLS.KeyFile))
		defer func() { require.NoError(t, os.Symlink(files.Key, agent.DCS.TLS.KeyFile)) }()
		return healthy()
	}
	require.Eventually(t, reusesConnections, eventTimeout, 10*time.Millisecond)

	stops[2]()
	require.Less(t, responding(), 3)
	require.False(t, answers())
	require.Eventually(t, func() bool { return responding() == 2 }, eventTimeout, 10*time.Millisecond)

	run(t, all[2])
	require.Eventually(t, reusesConnections, eventTimeout, 10*time.Millisecond)

	stops[0]()
	stops[1]()
	_, err = lister.Members(t.Context(), &agent)
	require.Error(t, err, "one member is no majority")
}
