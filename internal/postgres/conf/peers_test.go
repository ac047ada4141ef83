package conf

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestLimitReplication(t *testing.T) {
	t.Parallel()
	files := Files{Config: Config{DataDir: t.TempDir(), ReplicationUser: "rep", Database: "postgres"}, HBA: []string{
		"local replication all peer",
		"host replication rep 10.0.0.9/32 reject",
		"host replication +interns all reject",
		"hostssl replication all 10.0.0.0 255.255.255.0 md5",
		"host replication barman 10.1.0.0/16 md5",
		"hostnossl replication +nodes db3 trust",
		`host "replication" all 10.2.0.0/16 md5`,
		"host all all all md5",
		"include more.conf",
	}}
	require.NoError(t, os.WriteFile(filepath.Join(files.DataDir, "more.conf"), []byte("host all,replication rep db4 md5"), 0o600))
	const scram = "scram-sha-256"
	const closed = `host "postgres" "rep" all reject`
	require.Equal(t, []peerAccess{{"host", "all", scram}}, files.peerRules())
	require.NotContains(t, files.hba(true), closed)

	files.LimitReplication = true
	require.Equal(t, []peerAccess{
		{"host", "samehost", scram},
		{"host", "10.0.0.9/32", "reject"},
		{"hostssl", "10.0.0.0 255.255.255.0", scram},
		{"hostnossl", "db3", scram},
		{"host", "db4", scram},
	}, files.peerRules())
	require.Contains(t, files.hba(true), closed+"\nhost replication +interns all reject\n")
	require.Contains(t, files.hba(false), `host "postgres" "rep" db4 `+scram)

	files.RequireTLS = true
	require.Equal(t, []peerAccess{
		{"hostssl", "samehost", scram},
		{"hostssl", "10.0.0.9/32", "reject"},
		{"hostssl", "10.0.0.0 255.255.255.0", scram},
		{"hostssl", "db4", scram},
	}, files.peerRules())
}
