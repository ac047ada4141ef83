package setup

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestRedHatUnits(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PATH", dir)
	for name, content := range map[string]string{
		"postgresql.service": "", "postgresql-16.service": "", "postgresql-17.service": "", "postgresql.conf": "port = 5433\n",
		"systemctl": "#!/bin/sh\ncase $3 in *16*) echo Environment=PGDATA=" + dir + "/ A=b;; *17*) echo Environment=PGDATA=/none/;; *) echo Environment=;; esac\n",
	} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o700))
	}
	require.Equal(t, []string{"postgresql-17.service"}, Place{}.redHatUnits(t.Context(), dir, "5432"))
	require.Equal(t, []string{"postgresql-16.service"}, Place{}.redHatUnits(t.Context(), dir, "5433"))
}

func TestPortInAnIncludedFile(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PATH", dir)
	for name, content := range map[string]string{
		"postgresql.service": "",
		"postgresql.conf":    "port = 5433\ninclude 'port.conf'\n",
		"port.conf":          "port = 5434\n",
		"systemctl":          "#!/bin/sh\necho Environment=PGDATA=" + dir + "\n",
	} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o700))
	}
	require.Empty(t, Place{}.redHatUnits(t.Context(), dir, "5433"))
	require.Equal(t, []string{"postgresql.service"}, Place{}.redHatUnits(t.Context(), dir, "5434"))
}
