package cli

import (
	"io"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/task"
)

func TestPgBouncerRejectsInvalidFlags(t *testing.T) {
	t.Parallel()
	missing, writable := filepath.Join(t.TempDir(), "missing", "file"), filepath.Join(t.TempDir(), "file")
	const agents, database = "--agents=http://127.0.0.1:1", "--database=orders"
	for _, args := range [][]string{
		{agents},
		{database, "--file", writable},
		{database, "--file", writable, "--agents=db1"},
		{agents, database, "--file", writable, "--metrics-listen=8009"},
		{agents, database, database},
		{agents, "--database=orders=host=db1"},
		{agents, database, "--console=port=x"},
		{agents, database, "--ca-file", missing},
		{agents, database, "--cert-file", missing},
		{agents, database}, // the directory of --file does not exist
	} {
		code := Run(t.Context(), append([]string{"pgbouncer", "--file", missing}, args...), Streams{Out: io.Discard, Err: io.Discard})
		require.Equal(t, task.ExitUsage, code, "%q", args)
	}
}
