package cli

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/config"
)

func TestConfigFile(t *testing.T) {
	t.Parallel()
	defaultFile := filepath.Join(t.TempDir(), "pghad.yaml")
	with := func(env ...string) *app { return &app{defaultFile: defaultFile, Env: env} }
	bare, named := with(), with("PGHAD_CONFIG=other.yaml")
	cluster, store := config.Flag{Key: "cluster", Text: "orders"}, config.Flag{Key: "dcs.endpoints", Text: "http://127.0.0.1:1"}
	require.Empty(t, bare.configFile(""), "the default file does not exist")
	require.NoError(t, os.WriteFile(defaultFile, nil, 0o600))
	require.Equal(t, defaultFile, bare.configFile(""))
	require.Equal(t, "given.yaml", named.configFile("given.yaml"))
	require.Equal(t, "other.yaml", named.configFile(""))
	require.Equal(t, defaultFile, bare.configFile("", cluster), "pghad list orders must use the store from the default file")
	require.Equal(t, defaultFile, with("PGHAD_CLUSTER=orders").configFile(""))
	require.Equal(t, defaultFile, bare.configFile("", store))

	const another = "the default file is not needed and may belong to another cluster"
	require.Empty(t, bare.configFile("", cluster, store), another)
	require.Empty(t, with("PGHAD_DCS_ENDPOINTS=http://127.0.0.1:1").configFile("", cluster), another)
	require.Empty(t, with("PGHAD_CLUSTER=orders", "PGHAD_DCS_TYPE=kubernetes").configFile(""), another)
}
