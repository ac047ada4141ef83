package localnode

import (
	"log/slog"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/configkey"
	"github.com/pghad/pghad/pg/pgctl"
)

// TestInKeys verifies that controller field names in messages are replaced with configuration keys.
func TestInKeys(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"set Config.BinDir to its programs":           "set postgres.bin_dir to its programs",
		`Config.ReplicationUser "x" is the superuser`: `postgres.replication.user "x" is the superuser`,
		"set Config.Archive instead":                  "set postgres.archive.command instead",
		"invalid Config.Rejoin.Then: want":            "invalid postgres.rejoin.then: want",
		"correct Config.HBA and Config.Ident":         "correct postgres.hba and postgres.ident",
		"/x/Orders Database/bin, User and Port":       "/x/Orders Database/bin, User and Port",
		`/Config.Port, "Config.Port", Config.Other`:   `/Config.Port, "Config.Port", Config.Other`,
	} {
		require.Equal(t, want, configkey.InKeys(text))
	}
}

// TestEveryFieldHasAKey verifies that every field of pgctl.Config has a configuration key or is a
// listed exception.
func TestEveryFieldHasAKey(t *testing.T) {
	t.Parallel()
	without := []string{
		"Name", // the node name
		"FencePatience",
		"CommitModule",
		"WitnessUser", "Archive.Timeout", // derived from the certificate, and constant
		"Clock", "Logger", "ReuseCommand", "UnusedTimeline", // supplied by the process
	}
	var names []string
	for _, key := range config.Keys() {
		names = append(names, key.Name)
	}
	var walk func(path string, typ reflect.Type)
	walk = func(path string, typ reflect.Type) {
		for f := range typ.Fields() {
			if !f.IsExported() || slices.Contains(without, path+f.Name) {
				continue
			}
			switch f.Type {
			case reflect.TypeFor[pgctl.Archive](), reflect.TypeFor[pgctl.RejoinPolicy]():
				walk(path+f.Name+".", f.Type)
				continue
			case reflect.TypeFor[*pgctl.Guard]():
				walk(path+f.Name+".", f.Type.Elem())
				continue
			}
			require.Contains(t, names, configkey.InKeys("Config."+path+f.Name), path+f.Name)
		}
	}
	walk("", reflect.TypeFor[pgctl.Config]())
}

// TestControllerConfig verifies that configuration values are passed to the controller.
func TestControllerConfig(t *testing.T) {
	t.Parallel()
	cfg := load(t, t.TempDir(), "PGHAD_POSTGRES_ARCHIVE_COMMAND=push %p", "PGHAD_POSTGRES_ARCHIVE_RESEND=7",
		"PGHAD_POSTGRES_CLONE_COMMAND=/copy,{dir}", "PGHAD_POSTGRES_REJOIN_ATTEMPTS=3", "PGHAD_POSTGRES_REJOIN_WITHIN=5m",
		"PGHAD_POSTGRES_REJOIN_THEN=hold", "PGHAD_POSTGRES_MEMBER_SLOTS_TTL=24h", "PGHAD_POSTGRES_MONITOR_USER=watcher",
		"PGHAD_POSTGRES_SELF_CHECK_TIMEOUT=3s", "PGHAD_POSTGRES_IDENT=m a b")
	got := ControllerConfig(cfg, Address{Listen: []string{"10.0.0.1", "localhost"}, Host: "10.0.0.1"}, "/bin", slog.New(slog.DiscardHandler))
	require.Equal(t, "10.0.0.1,localhost", got.ListenHost)
	require.Equal(t, "/bin", got.BinDir)
	require.Equal(t, pgctl.Archive{Command: "push %p", Resend: 7, Timeout: ArchiveTimeout}, got.Archive)
	require.Equal(t, []string{"/copy", "{dir}"}, got.CloneCommand)
	require.Equal(t, pgctl.RejoinPolicy{Attempts: 3, Within: 5 * time.Minute, Then: pgctl.RejoinHold}, got.Rejoin)
	require.Equal(t, 24*time.Hour, got.MemberSlotsTTL)
	require.Equal(t, 3*time.Second, got.SelfCheckTimeout)
	require.Equal(t, "watcher", got.MonitorUser)
	require.Equal(t, []string{"m a b"}, got.Ident)
}
