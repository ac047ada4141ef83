package lifecycle_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// TestSSH creates a cluster and replaces all its credentials with --ssh, including failures on the way.
func TestSSH(t *testing.T) {
	prove.Only(t, "manual")
	if testbed.Delegate(t) {
		return
	}
	o := newOperator(t)
	db1, db2, db3 := o.installHost("db1", 11), o.installHost("db2", 12), o.installHost("db3", 13)
	fails := func(line, code string) string { return o.typeLine(db1, line+"; test $? = "+code) }
	breakJoin := func(n *node) (repair func()) {
		o.must(n, "sh", "-c", `printf '#!/bin/sh\ntest $1 != join\n' >$0; chmod 755 $0`, "/usr/local/bin/pghad")
		return func() { o.must(n, "rm", "/usr/local/bin/pghad") }
	}

	// The key is available only through an agent.
	const create = "sudo pghad init --ssh --cluster orders --nodes db1=10.0.0.11,db2=10.0.0.12,db3=10.0.0.13 --bin-dir /usr/lib/postgresql/15/bin"
	o.typeLine(db1, "mv .ssh/id_ed25519 key && echo BatchMode yes >.ssh/config && chmod 600 .ssh/config")
	fails(create, "1")
	fails(create+" --bundles /tmp", "2")
	o.must(db1, "test", "!", "-e", configFile)
	repair := breakJoin(db3)
	require.Len(t, printedJoin.FindAllString(fails("ssh-agent sh -c 'ssh-add key && "+create+"'", "3"), -1), 1)
	repair()
	o.typeLine(db1, "mv key .ssh/id_ed25519 && "+create)
	o.must(db3, "grep", "-q", "^  bin_dir:", configFile)
	o.startLedger(db1, db2, db3)

	// The primary comes last, so it remains when the last replica fails.
	repair = breakJoin(db3)
	output := fails("sudo pghad rotate all --ssh", "3")
	require.Len(t, printedJoin.FindAllString(output, -1), 2)
	repair()
	o.installBundles(db1, output)

	files, before := []string{"ca.crt", "node.crt", "api-password", "replication-password"}, map[string]bool{}
	for _, n := range o.nodes {
		for _, file := range files {
			before[o.must(n, "cat", "/etc/pghad/"+file)] = true
		}
	}
	for _, step := range []string{"ca", "all", "ca --finish"} {
		o.typeLine(db1, "sudo pghad rotate "+step+" --ssh")
	}
	for _, n := range o.nodes {
		for _, file := range files {
			require.False(t, before[o.must(n, "cat", "/etc/pghad/"+file)], "%s has its old %s", n.name, file)
		}
		o.equal("", o.must(n, "find", "/home", "/root", "-name", "*.bundle"))
	}
	for id, acknowledged := range o.client.snapshot() {
		require.True(t, acknowledged, "insert %d failed", id)
	}
	o.verifyCertificates()
	o.verifyLedger()
}

// TestRotateExpiredCertificates renews the certificates of a cluster that they have stopped.
func TestRotateExpiredCertificates(t *testing.T) {
	prove.Only(t, "manual")
	if testbed.Delegate(t) {
		return
	}
	o := newOperator(t)
	db1, _, _ := o.createCluster()
	o.stop(o.primaryLast()...)
	for _, n := range o.nodes {
		o.check(shell(t.Context(), `expired=$(openssl x509 -x509toreq -in "$1" -key "${1%crt}key" -copy_extensions copy |
			openssl x509 -req -copy_extensions copy -CA "$2/ca.crt" -CAkey "$2"/authority/*.key -days 0); echo "$expired" >"$1"`,
			n.path("/etc/pghad/node.crt"), db1.path("/etc/pghad")))
		o.must(n, "systemctl", "start", "--no-block", "pghad")
	}
	o.typeLine(db1, "! sudo pghad list && sudo pghad rotate certificates --ssh")
	o.verifyLedger()
}
