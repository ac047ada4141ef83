package lifecycle_test

import (
	"strconv"
	"strings"

	"github.com/pghad/pghad/internal/test/docscript"
)

const discardedPage = "discarded-data.md"

// runBlock types the code block of discardedPage that the fragment identifies; see run.
func (o *operator) runBlock(n *node, fragment string, replacements ...string) {
	o.t.Helper()
	block := docscript.Find(o.t, repository+"/docs/"+discardedPage, fragment)
	o.typeLine(n, strings.NewReplacer(replacements...).Replace(strings.TrimSpace(block)))
}

// testBackup tests the backup on the primary's host, where a copy could do the most harm.
func (o *operator) testBackup() {
	primary := o.primary()
	o.awaitWrite()
	o.pghad(primary, "check --archive")
	o.in("backup.md: Testing a backup").run(primary, "--verify")
	o.verifyLedger()
}

// followSalvage gets a table back from a backup, and after a restore from the retained data.
func (o *operator) followSalvage() {
	repo := o.createClusterWithPgBackRest(o.createCluster)
	o.in("backup.md: Backups with pgBackRest").backUpOn(repo, "orders backup")
	o.testBackup()

	primary := o.primary()
	payments := func(rows int) {
		o.check(o.expect(primary, "SELECT count(*) FROM payments", strconv.Itoa(rows)))
	}
	now := func() string { return o.sql(primary, "SELECT now()") }
	o.sql(primary, "CREATE TABLE payments AS SELECT generate_series(1, 10) AS id")
	o.sql(primary, "SELECT pg_sleep(2)") // pgBackRest records the end of a backup in seconds.
	target := now()
	o.sql(primary, "DROP TABLE payments")
	o.runBlock(primary, "--backup", "2026-05-04 13:59:00+02", target)
	o.runBlock(primary, "--single-transaction")
	payments(10)

	o.sql(primary, "ALTER TABLE payments RENAME TO paid")
	o.client.paused(func() { // The restore then discards none of its rows.
		target = now()
		o.sql(primary, "CREATE TABLE payments AS SELECT generate_series(1, 20) AS id")
		o.must(primary, "pghad", "restore", "--yes", "--time", target)
	})
	o.awaitHealthy()
	o.runBlock(primary, "former-0")
	o.runBlock(primary, "--single-transaction")
	payments(20)
	o.verifyLedger()
}
