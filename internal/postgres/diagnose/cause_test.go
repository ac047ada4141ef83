package diagnose

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCause(t *testing.T) {
	t.Parallel()
	const earlier = `[20] FATAL:  could not receive data from WAL stream: EOF detected
[21] FATAL:  database "typo" does not exist
[22] LOG:  background worker "launcher" (PID 23) exited with exit code 1
`
	for name, c := range map[string]struct{ log, want string }{
		"failed promotion": {earlier + `[11] FATAL:  could not write to file "pg_wal/xlogtemp.11": No space left on device
[24] FATAL:  role "typo" does not exist
[10] LOG:  startup process (PID 11) exited with exit code 1
[25] FATAL:  a consequence`, `FATAL:  could not write to file "pg_wal/xlogtemp.11": No space left on device`},
		"no PID in the prefix": {"FATAL:  earlier\nFATAL:  cause\nLOG:  startup process (PID 11) exited with exit code 1\nFATAL:  later", "FATAL:  cause"},
		"panic":                {earlier + "[12] PANIC:  cause\n[13] FATAL:  later", "PANIC:  cause"},
		"killed": {
			earlier + "[10] LOG:  startup process (PID 11) was terminated by signal 9: Killed",
			"LOG:  startup process (PID 11) was terminated by signal 9: Killed",
		},
		"postmaster":        {"[10] FATAL:  could not create any TCP/IP sockets\n[10] LOG:  database system is shut down", "FATAL:  could not create any TCP/IP sockets"},
		"only the receiver": {"[20] FATAL:  could not connect to the primary server: refused\n[11] LOG:  received promote request", "[11] LOG:  received promote request"},
		"a client was last": {"[11] LOG:  redo starts at 0/1\n[30] ERROR:  invalid row\n[30] STATEMENT:  SELECT\n\trow", "[11] LOG:  redo starts at 0/1"},
		"a client's FATAL":  {"[10] FATAL:  cause\n[30] FATAL:  invalid row\n[30] DETAIL:  row\n[30] STATEMENT:  SELECT\n\t'FATAL:  row'", "FATAL:  cause"},
		"empty":             {"", ""},
	} {
		require.Equal(t, c.want, Cause(c.log), name)
	}
}
