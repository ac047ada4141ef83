package conf

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// TestCheckHBAIgnoresStrayCommas covers lines that PostgreSQL accepts.
func TestCheckHBAIgnoresStrayCommas(t *testing.T) {
	t.Parallel()
	require.NoError(t, CheckHBA("local all all trust,"))
	require.NoError(t, CheckHBA("host all all 10.0.0.0/8 , md5"))
}

func TestReplicationRoleWithAQuote(t *testing.T) {
	t.Parallel()
	cfg := Config{ReplicationUser: `a"b`}
	require.True(t, cfg.namesReplicationRole(`host all "a""b" all md5`))
}

func TestBackslashDoesNotHideTheNextRule(t *testing.T) {
	t.Parallel()
	files := Files{HBA: []string{`# see C:\docs\`, "host all intern all reject"}}
	require.NotContains(t, files.hba(true), "\\\n")
	require.Contains(t, files.hba(true), "\nhost all intern all reject\n")
}
