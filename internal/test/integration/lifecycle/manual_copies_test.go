package lifecycle_test

import (
	"fmt"
	"os"
	"strconv"
	"strings"

	"github.com/pghad/pghad/internal/test/docscript"
)

// The pages in this file share shell variables between their commands, so the operator runs whole
// code blocks.
const (
	discardedPage = "discarded-data.md"
	testingPage   = "backup.md"
)

// runBlock runs the code block that the fragment identifies in a login shell of postgres.
func (o *operator) runBlock(n *node, page, fragment string) string {
	o.t.Helper()
	script := "PATH=/usr/lib/postgresql/15/bin:$PATH\n" + docscript.Find(o.t, repository+"/docs/"+page, fragment)
	o.check(os.WriteFile(n.path("/etc/block.sh"), []byte(script), 0o644))
	o.notef("%s", script)
	// Without the pipe, a server that pg_ctl starts would lose its terminal with this command.
	return o.typeLine(n, "set -o pipefail; sudo -iu postgres sh -e /etc/block.sh </dev/null 2>&1 | cat")
}

// testBackup tests the backup on the primary's host, where a copy could do the most harm. The fragment
// identifies the restore command.
func (o *operator) testBackup(restore string) {
	primary := o.primary()
	before := o.sql(primary, "SELECT now()")
	o.awaitWrite()
	o.awaitWrite() // The first commit may have been in progress.
	o.pghad(primary, "check --archive")
	o.runBlock(primary, testingPage, restore)
	o.runBlock(primary, testingPage, "pg_ctl start")
	o.until("the backup to reach the end of the archive", func() error {
		last := o.runBlock(primary, testingPage, "replay_timestamp")
		return o.expect(primary, fmt.Sprintf("SELECT nullif('%s', '')::timestamptz > '%s'", last, before), "t")
	})
	o.runBlock(primary, testingPage, "pg_dumpall")
	o.runBlock(primary, testingPage, "pg_ctl stop")
	o.verifyLedger()
}

// followSalvage gets a table back from the inspection copy, and after a restore from the retained data.
func (o *operator) followSalvage() {
	repo := o.createClusterWithPgBackRest(o.createCluster)
	o.in("backup.md: Backups with pgBackRest").backUpOn(repo, "orders backup")
	o.testBackup("pgbackrest")

	primary := o.primary()
	payments := func(rows int) {
		o.check(o.expect(primary, "SELECT count(*) FROM payments", strconv.Itoa(rows)))
	}
	now := func() string { return o.sql(primary, "SELECT now()") }
	o.sql(primary, "CREATE TABLE payments AS SELECT generate_series(1, 10) AS id")
	target := now()
	o.sql(primary, "DROP TABLE payments")
	export := docscript.Find(o.t, repository+"/docs/"+discardedPage, "orders.pghad/restore")
	o.check(os.WriteFile(primary.path("/etc/export.sh"), []byte(export), 0o644))
	o.contains(o.typeLine(primary, strings.ReplaceAll(declineRestore, "TARGET", target)), "exported")
	o.runBlock(primary, discardedPage, "--single-transaction")
	payments(10)

	o.sql(primary, "ALTER TABLE payments RENAME TO paid")
	o.client.paused(func() { // The restore then discards none of its rows.
		target = now()
		o.sql(primary, "CREATE TABLE payments AS SELECT generate_series(1, 20) AS id")
		o.must(primary, "pghad", "restore", "--yes", "--time", target)
	})
	o.awaitHealthy()
	o.equal("", o.runBlock(primary, discardedPage, "find -L"))
	o.runBlock(primary, discardedPage, "pg_ctl start")
	o.runBlock(primary, discardedPage, "pg_ctl stop")
	o.runBlock(primary, discardedPage, "--single-transaction")
	payments(20)
	o.verifyLedger()
}

// declineRestore runs /etc/export.sh while a restore waits at its prompt, and then answers no.
const declineRestore = `{ until grep -qs 'Type yes' restore.log; do sleep 0.2; done; ` +
	`sudo -iu postgres sh -e /etc/export.sh </dev/null >export.log 2>&1 && echo exported >>export.log; echo no; } | ` +
	`script -qfc "sudo pghad restore --time 'TARGET'" restore.log >/dev/null; cat restore.log export.log`
