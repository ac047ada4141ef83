package preflight

import (
	"net"
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/app/replace/journal"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/pg/pgctl"
)

// TestCheckWitness verifies that a witness does not conflict with its own running agent, and that
// it is kept out of a data directory. It is not parallel, because a child that another test forks
// could keep the released port open.
func TestCheckWitness(t *testing.T) {
	ports, err := testbed.FreePorts(1)
	require.NoError(t, err)
	cfg := load(t, "", "PGHAD_POSTGRES_DATA_DIR=", "PGHAD_WITNESS_ENABLED=true", "PGHAD_POSTGRES_STATE_DIR="+testbed.Dir(t),
		"PGHAD_POSTGRES_LISTEN=127.0.0.1", "PGHAD_POSTGRES_PORT="+strconv.Itoa(ports[0]))
	in := &inspection{occasion: forCommand, cfg: cfg, logger: quiet}
	_, err = in.runAll(t.Context(), hostChecks)
	require.NoError(t, err)
	_, err = in.server(t.Context())
	require.NoError(t, err)

	taken, err := net.Listen("tcp", "127.0.0.1:"+strconv.Itoa(ports[0]))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, taken.Close()) })
	var problem *config.Error
	_, err = in.serverPort(t.Context())
	require.ErrorAs(t, err, &problem, "another program has the port")
	witness, err := pgctl.NewWitness(localnode.WitnessConfig(cfg, in.at, quiet))
	require.NoError(t, err)
	_, err = in.serverPort(t.Context())
	require.NoError(t, err)
	require.NoError(t, witness.Close())

	require.NoError(t, os.MkdirAll(journal.WitnessDir(cfg), 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(journal.WitnessDir(cfg), "PG_VERSION"), []byte("15\n"), 0o600))
	_, err = in.server(t.Context())
	require.ErrorAs(t, err, &problem)
}
