package preflight

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/stored"
)

var quiet = slog.New(slog.DiscardHandler)

// absent is an address reserved for documentation, which no host has.
const absent = "192.0.2.1"

// load returns a minimal node configuration with the overrides in env.
func load(t *testing.T, dir string, env ...string) *config.Config {
	t.Helper()
	values := map[string]string{}
	for _, entry := range append([]string{
		"PGHAD_CLUSTER=orders", "PGHAD_NODE=a", "PGHAD_DCS_ENDPOINTS=http://127.0.0.1:1",
		"PGHAD_POSTGRES_DATA_DIR=" + dir + "/data", "PGHAD_POSTGRES_REPLICATION_PASSWORD=secret",
	}, env...) {
		name, value, _ := strings.Cut(entry, "=")
		values[name] = value
	}
	var all []string
	for name, value := range values {
		all = append(all, name+"="+value)
	}
	cfg, err := config.Load(config.Options{Env: all})
	require.NoError(t, err)
	return cfg
}

// hostRecord returns the member record of a node.
func hostRecord(name, host, machine string) stored.Host {
	h := stored.Host{Name: name}
	h.Value.SetAddress(host, 5432)
	if machine != "" {
		h.Value.Place = machine + ":/data.pghad"
	}
	return h
}
