package conf

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/pg"
)

// TestCheckArguments verifies that a server started by a service must load the managed settings.
func TestCheckArguments(t *testing.T) {
	t.Parallel()
	data, etc := t.TempDir(), t.TempDir()
	write := func(path, text string) string {
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		return path
	}
	own := write(filepath.Join(data, MainFile), IncludeLine+"\n")
	good := write(filepath.Join(etc, "good.conf"), "port = 1\nInclude = '"+own+"' # pghad\n\n# the end\n")
	bad := write(filepath.Join(etc, "bad.conf"), "include '"+own+"'\nport = 1\n")
	write(filepath.Join(etc, MainFile), "data_directory = '"+data+"'\n")
	for _, arguments := range [][]string{
		{"postgres", "-D", data},
		{"postgres", "-D" + data, "-c", "port=1"},
		{"postgres"},
		{"postgres", "-D", data, "-c", "config_file=" + good},
		{"postgres", "-cconfig_file=" + good, "-D", etc},
		{"postgres", "--config-file=" + own},
	} {
		require.NoError(t, CheckArguments(arguments, data), "%q", arguments)
	}
	for _, arguments := range [][]string{
		{"postgres", "-D", data, "-c", "config_file=" + bad},
		{"postgres", "--config_file=" + bad, "-D", data},
		{"postgres", "-D", etc},
	} {
		err := CheckArguments(arguments, data)
		require.ErrorIs(t, err, pg.ErrParameter, "%q", arguments)
		require.ErrorContains(t, err, "add this as its last line: include '"+own+"'")
	}
}
