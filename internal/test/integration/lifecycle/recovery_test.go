package lifecycle_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/test/testbed"
)

// This file verifies that the backups work without pghad. It uses only the backup tool and PostgreSQL.
//
// The table milestones identifies the backups in the primary's history. A row is inserted after each
// backup, so the primary has that row only if it descends from the backup. Restores and their undo thus
// need no model, and no code here knows about timelines.

// A backupTool takes and restores the backups of a site.
type backupTool interface {
	// backUp takes a backup of the primary, and returns its label.
	backUp(c *cluster, incremental bool) string
	// labels lists the backups that have not expired.
	labels(c *cluster) []string
	// upgradeArchive makes the archive accept another major version.
	upgradeArchive(c *cluster)
	// recoverer returns a function that runs recoveryScript for a backup.
	recoverer(c *cluster) func(label string, major int, query string) (string, error)
}

const systemID = "(SELECT system_identifier FROM pg_control_system())"

// addMilestone commits a row that recovery must reach in the current database system.
func (c *cluster) addMilestone(name string) {
	c.sql(c.primary(), fmt.Sprintf(`CREATE TABLE IF NOT EXISTS milestones (name text, system bigint, major int);
		INSERT INTO milestones VALUES ('%s', %s, current_setting('server_version_num')::int / 10000)`, name, systemID))
}

func (c *cluster) backUp() {
	c.addMilestone(c.site.backUp(c, c.backedUp && c.random.IntN(2) == 0))
	c.backedUp = true
}

// takeFullBackup takes the first backup of new data. Restores still take backups of their own.
func (c *cluster) takeFullBackup() { c.addMilestone(c.site.backUp(c, false)) }

// verifyBackups recovers each backup that the primary descends from. A backup must reach the last
// archived commit or, if it is from an earlier version, the upgrade.
func (c *cluster) verifyBackups() {
	c.t.Helper()
	c.notef("TASK recover the backups")
	c.client.paused(func() { c.client.config = nil }) // The application stops for good.
	c.addMilestone("end")
	c.verifyArchiving()
	primary, recoverBackup, current := c.primary(), c.site.recoverer(c), 0
	var failures []error
	for _, label := range c.site.labels(c) {
		found := strings.Fields(c.sql(primary, "SELECT concat_ws(' ', system, major, system = "+systemID+") FROM milestones WHERE name = '"+label+"'"))
		if len(found) == 0 {
			continue
		}
		major, err := strconv.Atoi(found[1])
		c.check(err)
		query := "SELECT string_agg(name, ' ' ORDER BY name) FROM milestones WHERE system = " + found[0]
		if found[2] == "t" {
			current++
			query = "SELECT concat_ws(' ', (" + query + "), count(*), sum(id)) FROM ledger"
		}
		began := time.Now()
		err = awaitRecovery(c.sql(primary, query), func() (string, error) { return recoverBackup(label, major, query) })
		if err != nil { // The other backups may fail for other reasons.
			failures = append(failures, fmt.Errorf("backup %s of PostgreSQL %d: %w", label, major, err))
			continue
		}
		c.t.Logf("seed %d: recovered backup %s of PostgreSQL %d in %.0f s", c.seed, label, major, time.Since(began).Seconds())
	}
	c.check(errors.Join(failures...))
	if current == 0 {
		c.check(errors.New("no backup of the current version is part of the primary's history"))
	}
}

// awaitRecovery repeats a recovery until it has the expected result, because the last promotion may
// have left history files to archive. A lasting gap fails every attempt.
func awaitRecovery(want string, attempt func() (string, error)) error {
	const grace = 20 * time.Second
	began := time.Now()
	for {
		isLast := time.Since(began) > grace
		got, err := attempt()
		if err == nil && got == want {
			return nil
		}
		if isLast {
			return errors.Join(fmt.Errorf("it recovers to %q instead of %q", got, want), err)
		}
	}
}

// recoveryScript recovers the restored backup in the directory $2 with the binaries in $1, and prints the
// result of the query $3. Apart from the backup tool's restore_command, recovery has PostgreSQL's defaults.
const recoveryScript = `cd "$2"
	printf '%s\n' "listen_addresses = ''" "unix_socket_directories = '$2'" "hba_file = '$2/plain.hba'" \
		max_prepared_transactions=10 hot_standby=off fsync=off >postgresql.conf
	echo 'local all all trust' >plain.hba
	trap '"$1/pg_ctl" -s -D . -m immediate stop || true; tail -n 20 recovery.log >&2' EXIT
	"$1/pg_ctl" -s -D . -l recovery.log -t 600 start
	until "$1/pg_isready" -q -h "$2"; do test -e postmaster.pid; sleep 0.1; done
	"$1/psql" -XAt -h "$2" -U postgres -d orders -c "$3"`

func (s *containers) backUp(c *cluster, incremental bool) string {
	kind := "full"
	if incremental {
		kind = "incr"
	}
	c.pgBackRest("--type=" + kind + " backup")
	labels := s.labels(c)
	return labels[len(labels)-1]
}

func (s *containers) labels(c *cluster) (labels []string) {
	text, _, err := c.output(c.primary(), asPostgres("pgbackrest --stanza=orders --output=json info")...)
	c.check(err)
	var stanzas []struct {
		Backups []struct {
			Label string `json:"label"`
		} `json:"backup"`
	}
	c.check(json.Unmarshal([]byte(text), &stanzas))
	for _, backup := range stanzas[0].Backups {
		labels = append(labels, backup.Label)
	}
	return labels
}

func (s *containers) upgradeArchive(c *cluster) { c.pgBackRest("stanza-upgrade") }

// recoverer uses a host of its own, because the WAL names the path of the tablespace.
func (s *containers) recoverer(c *cluster) func(string, int, string) (string, error) {
	n := c.newHost("recovery", "")
	c.must(n, "rm", "/usr/bin/pghad", "/usr/bin/pghad-guard")
	return func(label string, major int, query string) (string, error) {
		c.check(n.installPostgres(major))
		restore := `rm -rf "$2" ` + tablespaceDir + `/*; pgbackrest --stanza=orders --set="$0" restore; `
		return c.try(n, append(asPostgres("sh -ec"), restore+recoveryScript, label, s.binDir(major), dataDir, query)...)
	}
}

func (d *directories) backups() string { return filepath.Join(d.dir, "backups") }

// backUp takes a backup without WAL, so that recovery depends on the archive.
func (d *directories) backUp(c *cluster, _ bool) string {
	primary, label := c.primary(), fmt.Sprint("backup", len(d.labels(c))+1)
	password, err := os.ReadFile(primary.path("/etc/pghad/replication-password"))
	c.check(err)
	_, err = d.run(c, `"$0/pg_basebackup" -d "$1" -D "$2" -X none -c fast -N`,
		d.binDir(c.major), primary.conninfo()+" user=replicator password="+strings.TrimSpace(string(password)), filepath.Join(d.backups(), label))
	c.check(err)
	return label
}

func (d *directories) labels(c *cluster) (labels []string) {
	entries, err := os.ReadDir(d.backups())
	c.check(err)
	for _, entry := range entries {
		labels = append(labels, entry.Name())
	}
	return labels
}

// upgradeArchive does nothing, because the archive command accepts every version.
func (d *directories) upgradeArchive(*cluster) {}

func (d *directories) recoverer(c *cluster) func(string, int, string) (string, error) {
	dir := filepath.Join(d.dir, "recovery")
	c.check(d.account.MakeDir(dir))
	return func(label string, major int, query string) (string, error) {
		restore := `rm -rf "$2"; cp -a "$0" "$2"; touch "$2/recovery.signal"
			echo "restore_command = 'cp $4/%f %p'" >>"$2/postgresql.auto.conf"; `
		return d.run(c, restore+recoveryScript, filepath.Join(d.backups(), label), d.binDir(major), filepath.Join(dir, "data"), query, d.archiveOfServer())
	}
}

// run runs a script as PostgreSQL's user, and returns its standard output.
func (d *directories) run(c *cluster, script string, args ...string) (string, error) {
	var messages strings.Builder
	cmd := d.account.Command("timeout", slices.Concat([]string{strconv.Itoa(int(waitTimeout.Seconds())), "sh", "-ec", script}, args)...)
	cmd.Dir, cmd.Env, cmd.Stderr = d.dir, testbed.AgentEnv(), &messages
	output, err := cmd.Output()
	c.notef("# %s\nsucceeded: %t\n%s%s", script, err == nil, messages.String(), output)
	if err != nil {
		return "", fmt.Errorf("%w: %s", err, messages.String())
	}
	return strings.TrimSpace(string(output)), nil
}
