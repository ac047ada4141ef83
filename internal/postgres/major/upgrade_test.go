package major

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestFailureOfParallelJobsIsTheFirst(t *testing.T) {
	t.Parallel()
	const output = `Restoring database schemas in the new cluster
*failure*

Consult the last few lines of "cause.log" for
the probable cause of the failure.
Failure, exiting

*failure*

Consult the last few lines of "consequence.log" for
the probable cause of the failure.
Failure, exiting
`
	require.Equal(t, `Consult the last few lines of "cause.log" for the probable cause of the failure.`, failureOf(output))
}

func TestFailureIncludesLoggedError(t *testing.T) {
	t.Parallel()
	log := filepath.Join(t.TempDir(), "dump.log")
	require.NoError(t, os.WriteFile(log, []byte("pg_restore: creating\npg_restore: error: no such function\nCommand was: x\n"), 0o600))
	require.Contains(t, withLoggedError(`Consult the last few lines of "`+log+`"`), "no such function")
}

func TestAccessRulesStopAtTheFirstFailure(t *testing.T) {
	t.Parallel()
	u := &Upgrade{scratch: t.TempDir()}
	require.NoError(t, os.MkdirAll(u.scratchPath("pg_hba.conf/obstacle"), 0o700))
	require.Error(t, u.writeAccessRules())
	require.NoFileExists(t, u.scratchPath("pg_ident.conf"))
}

func TestWarningsOf(t *testing.T) {
	t.Parallel()
	report := filepath.Join(t.TempDir(), "report.txt")
	require.NoError(t, os.WriteFile(report, []byte("In database: shop\n  public.by_name\n"), 0o600))
	output := `Checking cluster versions          ok
Checking the first thing           warning
These are affected:
    ` + report + `
Checking the second thing          ok
Checking for extension updates     notice

Update them.
Checking the third thing           warning

Rebuild them.

*Clusters are compatible*
`
	require.Equal(t, []string{
		"pg_upgrade: Checking the first thing: These are affected: In database: shop public.by_name",
		"pg_upgrade: Checking the third thing: Rebuild them.",
	}, warningsOf(output))
	require.Empty(t, warningsOf("Checking cluster versions   ok\n"))
}
