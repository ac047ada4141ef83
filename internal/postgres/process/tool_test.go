package process

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/host"
)

// TestEnvironment verifies that variables that would redirect PostgreSQL are removed and that the
// OOM adjustment variables are kept.
func TestEnvironment(t *testing.T) {
	t.Setenv("PGDATA", "/elsewhere")
	t.Setenv("PG_OOM_ADJUST_FILE", "/proc/self/oom_score_adj")
	t.Setenv("PG_OOM_ADJUST_VALUE", "0")
	env := environment(host.User{})
	require.NotContains(t, env, "PGDATA=/elsewhere")
	require.Subset(t, env, []string{"PG_OOM_ADJUST_FILE=/proc/self/oom_score_adj", "PG_OOM_ADJUST_VALUE=0"})
}

func TestLastLine(t *testing.T) {
	t.Parallel()
	require.Equal(t, "pg_rewind: error: no way", LastLine("pg_rewind: servers diverged\npg_rewind: error: no way\npg_rewind: hint: try\n"))
	require.Equal(t, "b", LastLine("a\nb\n\n"))
	require.Empty(t, LastLine("\n"))
}

func TestInEnglish(t *testing.T) {
	t.Parallel()
	require.Equal(t, []string{"A=1", "LANG=de_DE.UTF-8", "LC_TIME=C", "LC_MESSAGES=C"},
		withEnglishMessages([]string{"A=1", "LANG=de_DE.UTF-8", "LC_TIME=C", "LC_MESSAGES=fr_FR", "LANGUAGE=de"}))
	require.Equal(t, []string{"A=1", "LANG=de_DE.UTF-8", "LC_MESSAGES=C"},
		withEnglishMessages([]string{"A=1", "LANG=fr_FR.UTF-8", "LC_TIME=C", "LC_ALL=de_DE.UTF-8"}))
}

// TestOutputLeftOpen verifies that the exit status decides the result if a descendant keeps the
// output open.
func TestOutputLeftOpen(t *testing.T) {
	t.Parallel()
	output, err := Programs{}.Execute(t.Context(), Tool{Argv: []string{"/bin/sh", "-c", "echo done; sleep 3600 &"}})
	require.NoError(t, err)
	require.Equal(t, "done\n", output)
}
