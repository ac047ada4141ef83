package conf

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/pg"
)

// TestReadExpanded verifies that includes are resolved in the same way as in PostgreSQL.
func TestReadExpanded(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	write := func(name, text string) string {
		path := filepath.Join(dir, name)
		require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700))
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		return path
	}
	main := write("etc/postgresql.conf", "data_directory = '/data/' # use data in another directory\nwork_mem = 1MB\n"+
		"include_dir 'conf.d'\n#include 'none'\ninclude_if_exists = 'none.conf'\nInclude 'last.conf'\ninclude 'pghad.conf'")
	write("etc/conf.d/b.conf", "work_mem = 3MB")
	write("etc/conf.d/a.conf", "work_mem = 2MB\ninclude '../more/c.conf'\n")
	write("etc/conf.d/.hidden.conf", "broken")
	write("etc/conf.d/readme", "broken")
	write("etc/more/c.conf", "hba_file = '/elsewhere/hba'\n")
	write("etc/last.conf", "port = 7\n")
	expanded, err := ReadExpanded(main)
	require.NoError(t, err)
	var settings []string
	for line := range strings.Lines(expanded.Text) {
		if name, value := SplitSetting(line); name != "" {
			settings = append(settings, name+"="+value)
		}
	}
	require.Equal(t, []string{"data_directory=/data/", "work_mem=1MB", "work_mem=2MB", "hba_file=/elsewhere/hba", "work_mem=3MB", "port=7"}, settings)
	require.Equal(t, "3MB", expanded.Value("work_mem"))
	require.False(t, expanded.Leaves(filepath.Join(dir, "etc")))
	require.True(t, expanded.Leaves(filepath.Join(dir, "etc/conf.d")))
	require.NotContains(t, WithoutLocations(expanded.Text), "\nhba_file")
	data, err := DataDirOf(main)
	require.NoError(t, err)
	require.Equal(t, "/data", data)

	expanded, err = ReadExpanded(filepath.Join(dir, "none"))
	require.NoError(t, err)
	require.Empty(t, expanded.Text)
	expanded, err = ReadExpanded(write("missing.conf", "include 'none'\n"))
	require.NoError(t, err)
	require.NoError(t, expanded.Complete(filepath.Join(dir, "none")))
	err = expanded.Complete("")
	require.ErrorContains(t, err, filepath.Join(dir, "none"))
	_, err = ReadExpanded(write("loop.conf", "include 'loop.conf'\n"))
	require.ErrorIs(t, err, pg.ErrParameter)
}
