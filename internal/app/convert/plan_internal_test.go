package convert

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/handover"
)

type settings = map[string]string

func TestCloneObstacles(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	long := strings.Repeat("x", maxTarName)
	require.NoError(t, os.Mkdir(dir+"/pg_replslot", 0o700))
	for _, name := range []string{long, "pg_replslot/" + long} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), nil, 0o600))
	}
	require.NoError(t, os.Symlink("/srv/wal", dir+"/pg_wal"))
	p := &Plan{}
	require.NoError(t, p.checkClone(dir))
	require.Empty(t, p.problems)
	require.Empty(t, p.lacking)

	require.NoError(t, os.WriteFile(filepath.Join(dir, long+"x"), nil, 0o600))
	require.NoError(t, os.Symlink("/etc/ssl/server.crt", dir+"/server.crt"))
	require.NoError(t, p.checkClone(dir))
	require.Len(t, p.problems, 1)
	require.Len(t, p.lacking, 1)
}

func TestRehearsalGetsNoSecrets(t *testing.T) {
	t.Parallel()
	p := &Plan{written: settings{
		"max_stack_depth": "16MB", "shared_preload_libraries": "auto_explain",
		"app.secret": "1", "ssl_passphrase_command": "echo 1", "port": "5433", "fsync": "off", "ssl": "on",
	}}
	p.Settings = settings{"max_stack_depth": "", "shared_preload_libraries": "", "ssl_passphrase_command": "", "port": "", "fsync": "", "ssl": ""}
	p.Strings = []string{"shared_preload_libraries", "ssl_passphrase_command"}
	require.Equal(t, settings{"max_stack_depth": "16MB", "shared_preload_libraries": "auto_explain"}, p.startParameters())
}

func TestOnlyALockedRoleIsUsedAgain(t *testing.T) {
	t.Parallel()
	p := &Plan{}
	p.Passwords = map[string]bool{handover.RolePrefix: true}
	require.Equal(t, handover.RolePrefix+"_", p.chooseRole())
	p.Locked = []string{handover.RolePrefix}
	require.Equal(t, handover.RolePrefix, p.chooseRole())
}
