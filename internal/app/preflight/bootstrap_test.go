package preflight

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/test/testbed"
)

func TestCheckBootstrap(t *testing.T) {
	t.Parallel()
	testbed.NeedPostgres(t)
	testbed.ProvideModule(t)
	full, empty, ours := testbed.Dir(t), testbed.Dir(t), testbed.Dir(t)
	for _, dir := range []string{full, ours} {
		require.NoError(t, os.Mkdir(filepath.Join(dir, "data"), 0o700))
		require.NoError(t, os.WriteFile(filepath.Join(dir, "data", "PG_VERSION"), []byte("15\n"), 0o600))
	}
	require.NoError(t, os.Mkdir(filepath.Join(ours, "data.pghad"), 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(ours, "data.pghad", "state.json"), nil, 0o600))
	const existing = "PGHAD_BOOTSTRAP_FROM=existing"
	for _, tt := range []struct {
		name, dir string
		env       []string
		stored    storeView
		want      string
	}{
		{"data and initdb", full, nil, storeView{}, "bootstrap_from: " + full + "/data already contains PostgreSQL data, but cluster orders does not exist yet; set bootstrap_from: existing"},
		{"incomplete data", full, []string{existing}, storeView{}, "bootstrap_from: "},
		{"data of this node", ours, nil, storeView{}, ""},
		{"data on a joining node", full, []string{"PGHAD_BOOTSTRAP=false"}, storeView{}, ""},
		{"data of the cluster", full, nil, storeView{created: true}, ""},
		{"store unavailable", full, nil, storeView{err: errors.New("away")}, ""},
		{"no data", empty, []string{existing}, storeView{}, "bootstrap_from: existing requires PostgreSQL data, but there is none in " + empty + "/data"},
		{"new data", empty, nil, storeView{}, ""},
		{
			"no certificate", empty,
			[]string{"PGHAD_POSTGRES_REPLICATION_SSLMODE=require"},
			storeView{},
			"requires TLS on every server; set ssl, ssl_cert_file and ssl_key_file in postgres.parameters",
		},
		{"unknown locale", empty, []string{"PGHAD_INITDB_LOCALE=de_XX"}, storeView{}, `initdb: invalid locale name "de_XX"`},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			cfg := load(t, tt.dir, append([]string{"PGHAD_BOOTSTRAP=true"}, tt.env...)...)
			err := checkBootstrap(cfg, localnode.Address{Listen: []string{"127.0.0.1"}}, tt.stored, quiet)
			if tt.want == "" {
				require.NoError(t, err)
				return
			}
			require.ErrorContains(t, err, tt.want)
		})
	}
}

// TestBootstrapWarnings verifies that the warning suggests a postgresql.conf in Debian's layout.
func TestBootstrapWarnings(t *testing.T) {
	t.Parallel()
	dir := testbed.Dir(t)
	data, file := filepath.Join(dir, "data"), filepath.Join(dir, "postgresql.conf")
	require.NoError(t, os.Mkdir(data, 0o700))
	cfg := load(t, dir, "PGHAD_BOOTSTRAP=true", "PGHAD_BOOTSTRAP_FROM=existing")
	warning := func() string {
		warnings := bootstrapWarnings(cfg, storeView{}, filepath.Join(dir, "*.conf"))
		require.Len(t, warnings, 1)
		return warnings[0].String()
	}
	require.Contains(t, warning(), "set it to the server's current postgresql.conf")
	require.NoError(t, os.WriteFile(file, []byte("data_directory = '"+data+"'\n"), 0o600))
	require.Contains(t, warning(), "set it to "+file+", which belongs to that data directory")
	require.NoError(t, os.WriteFile(filepath.Join(data, "postgresql.conf"), nil, 0o600))
	require.Empty(t, bootstrapWarnings(cfg, storeView{}, ""))
}

func TestChangesForClients(t *testing.T) {
	t.Parallel()
	after := map[string]string{"listen_addresses": "localhost", "port": "5432", "synchronous_commit": "on"}
	require.Empty(t, changesForClients(map[string]string{"synchronous_commit": "true"}, nil, after))
	require.Empty(t, changesForClients(map[string]string{"port": "5433"}, map[string]string{"port": "5432"}, after))
	require.Equal(t, []string{`listen_addresses changes from "" to "localhost"`},
		changesForClients(map[string]string{"listen_addresses": ""}, nil, after))
}

func TestChangeForStandbys(t *testing.T) {
	t.Parallel()
	after := map[string]string{"max_wal_senders": "16"}
	require.Empty(t, changeForStandbys(nil, nil, after))
	altered := map[string]string{"synchronous_standby_names": "mine"}
	require.Contains(t, changeForStandbys(nil, altered, after), "max_wal_senders")
	require.NotContains(t, changeForStandbys(after, altered, after), "max_wal_senders")
}
