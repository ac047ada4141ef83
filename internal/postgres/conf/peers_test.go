package conf

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/client"
)

func TestLimitReplication(t *testing.T) {
	t.Parallel()
	files := Files{DataDir: t.TempDir(), ReplicationUser: "rep", Database: "postgres", HBA: []string{
		"local replication all peer",
		"host replication rep 10.0.0.9/32 reject",
		"hostssl replication all 10.0.0.0 255.255.255.0 md5",
		"host replication barman 10.1.0.0/16 md5",
		"hostnossl replication rep db3 trust",
		"hostssl replication rep db5 cert map=nodes",
		"hostssl replication rep db6 md5 clientcert=verify-full",
		`host "replication" all 10.2.0.0/16 md5`,
		"host all all all md5",
		"include more.conf",
		"host replication +interns 10.3.0.0/16 reject",
		"host replication all all md5",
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
		{"hostssl", "db5", "cert map=nodes"},
		{"hostssl", "db6", scram + " clientcert=verify-full"},
		{"host", "db4", scram},
	}, files.peerRules())
	require.Contains(t, files.hba(true), closed+"\n"+`local "postgres" "rep" reject`+"\n"+files.HBA[0])
	require.Contains(t, files.hba(false), `host "postgres" "rep" db4 `+scram)

	files.RequireTLS = true
	require.Equal(t, []peerAccess{
		{"hostssl", "samehost", scram},
		{"hostssl", "10.0.0.9/32", "reject"},
		{"hostssl", "10.0.0.0 255.255.255.0", scram},
		{"hostssl", "db5", "cert map=nodes"},
		{"hostssl", "db6", scram + " clientcert=verify-full"},
		{"hostssl", "db4", scram},
	}, files.peerRules())
}

func TestOwnRolesOnTheSocket(t *testing.T) {
	t.Parallel()
	files := Files{
		ReplicationUser: "rep", WitnessUser: "witness", Database: "postgres", RequireTLS: true, TLS: client.TLS{Cert: "node.crt"},
		HBA: []string{"local all rep md5", "local all all trust"},
	}
	require.Contains(t, files.hba(true), "local all rep md5\n"+`local all "rep" reject`+"\nlocal all all trust\n")
	require.Contains(t, files.hba(true), `local all,replication "witness" reject`)
}
