package major

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// TestCheckUnchanged overwrites a file without changing its size, before and after the old version stops.
func TestCheckUnchanged(t *testing.T) {
	t.Parallel()
	const table, inTablespace = "base/5/16384.1", "pg_tblspc/7/PG_VERSION_1/5/16390_vm"
	for _, c := range []struct {
		file             string
		late, detectable bool
	}{
		{file: "base/5/1259"},
		{file: "base/5/2995"},
		{file: table, detectable: true},
		{file: "base/5/2613", detectable: true},
		{file: inTablespace, detectable: true},
		{file: table, late: true, detectable: true},
	} {
		u, space := &Upgrade{cfg: Config{DataDir: t.TempDir(), NewDir: t.TempDir()}}, t.TempDir()
		paths := map[string]string{}
		for version, dir := range map[string]string{"15": u.cfg.DataDir, "18": u.cfg.NewDir} {
			paths[version] = filepath.Join(dir, strings.Replace(c.file, "VERSION", version, 1))
			require.NoError(t, errors.Join(os.Mkdir(dir+"/global", 0o700), os.Mkdir(dir+"/pg_tblspc", 0o700), os.Symlink(space, dir+"/pg_tblspc/7"),
				os.WriteFile(dir+"/PG_VERSION", []byte(version), 0o600), os.MkdirAll(filepath.Dir(paths[version]), 0o700)))
		}
		require.NoError(t, os.WriteFile(paths["15"], []byte("a"), 0o600))
		require.NoError(t, u.recordFiles(t.Context()))
		control, stopped := u.cfg.DataDir+"/global/pg_control.old", time.Now().Add(time.Hour)
		if c.late {
			stopped = time.Now().Add(-time.Hour)
		}
		require.NoError(t, errors.Join(os.Link(paths["15"], paths["18"]), os.WriteFile(control, nil, 0o600), os.Chtimes(control, stopped, stopped)))
		require.NoError(t, u.CheckUnchanged())
		require.NoError(t, os.WriteFile(paths["15"], []byte("b"), 0o600))
		err := u.CheckUnchanged()
		require.Equal(t, c.detectable, err != nil, c)
		require.Equal(t, c.late, errors.Is(err, ErrOldDataDamaged), c)
	}
}
