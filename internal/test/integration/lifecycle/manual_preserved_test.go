package lifecycle_test

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// followPreserved resolves a preserved node in both ways, while another replica streams.
func (o *operator) followPreserved() {
	db1, db2, db3 := o.createCluster()
	o = o.in("runbooks.md: `preserved`")
	const hasTable = "SELECT count(*) FROM pg_class WHERE relname = 'lost'"
	o.client.paused(func() {
		o.preserveReplica(db1, db2, db3)
		o.run(db2, "pg_dump", "TABLE", "lost")
		o.contains(o.must(db2, "cat", "/home/admin/rows.sql"), "\n1000\n")
		o.run(db1, "maintenance disable")
		o.run(db1, "reinit NODE", "NODE", "db2")
	})
	o.verifyLedger()
	o.equal("0", o.sql(db2, hasTable))

	o.client.paused(func() {
		o.preserveReplica(db1, db2, db3)
		o.run(db1, "maintenance disable")
		o.until("db3 to stream", func() error { return o.expect(db3, "SELECT status FROM pg_stat_wal_receiver", "streaming") })
		tags := strings.ReplaceAll("\n"+o.sections[o.title].files[0], "\n   ", "\n")
		o.editFile(db3, "\npostgres:", tags+"postgres:")
		o.run(db3, "pghad reload")
		o.awaitListed(db2, `(?m)^db3 .*nofailover`)
		o.run(db1, "systemctl stop")
		o.run(db2, "pghad failover", "NODE", "db2")
		o.run(db1, "systemctl start")
		o.until("all replicas to stream", func() error {
			for _, n := range o.others(db2) {
				if strings.Contains(o.run(db2, "pghad list"), "(preserved): node "+n.name) {
					o.run(db2, "reinit OTHER", "OTHER", n.name)
				}
			}
			return o.expect(db2, "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'", "2")
		})
		o.editFile(db3, tags, "\n")
		o.run(db3, "pghad reload")
	})
	o.verifyLedger()
	for _, n := range o.nodes {
		o.equal("1000", o.sql(n, "SELECT count(*) FROM lost"))
	}
}

// preserveReplica commits the table "lost" while one node is down, erases that commit from the
// primary's WAL, and starts the primary by hand in maintenance mode.
func (o *operator) preserveReplica(primary, replica, down *node) {
	const data = "/var/lib/postgresql/orders"
	o.stop(down)
	o.pghad(primary, "maintenance enable --wait")
	o.sql(primary, "CHECKPOINT")
	file, offset, _ := strings.Cut(o.sql(primary, "SELECT file_name || ' ' || file_offset FROM pg_walfile_name_offset(pg_current_wal_insert_lsn() + 1)"), " ")
	o.sql(primary, "CREATE TABLE lost AS SELECT generate_series(1, 1000)")
	o.must(primary, "sh", "-c", "kill -QUIT $(head -n 1 "+data+"/postmaster.pid)")
	o.until("the replica to be disconnected", func() error { return o.expect(replica, "SHOW primary_conninfo", "") })
	o.must(primary, "dd", "if=/dev/zero", "of="+data+"/pg_wal/"+file, "bs=1", "count=512", "seek="+offset, "conv=notrunc")
	o.must(primary, asPostgres(fmt.Sprintf("/usr/lib/postgresql/%d/bin/pg_ctl start -l /tmp/by-hand.log -D %s", o.major, data))...)
	o.awaitListed(replica, `\(preserved\): node `+replica.name)
	o.start(down)
}

// awaitListed waits until the output of pghad list matches a pattern.
func (o *operator) awaitListed(on *node, pattern string) {
	o.until("pghad list to show "+pattern, func() error {
		if out, err := o.try(on, "pghad", "list"); !regexp.MustCompile(pattern).MatchString(out) {
			return errors.Join(err, errors.New(out))
		}
		return nil
	})
}
