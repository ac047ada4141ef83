package healthy_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/pghad/pghad/internal/test/testbed"
)

const (
	segmentSize  = 1 << 20
	queryTimeout = 5 * time.Second

	// The files in a node's directory that postgresScript uses.
	startsFile, slowStartsFile = "starts", "slow-starts"
	slowMarker, brokenMarker   = "slow", "broken"
)

// postgresScript stands in for the postgres binary. Before it starts a node's server, it records
// the state that pg_controldata reports, which a test could not read in the middle of a restart.
//
// A slow start takes longer than timing.ttl. It makes progress all the time, in the process that
// becomes the postmaster, so the loop uses only builtins.
const postgresScript = `#!/usr/bin/env bash
bin=%q root=%q
if [[ $1 == -D && ${2%%/*/data} == "$root" && " $* " != *' -C '* ]]; then
  host=${2%%/data}
  trap '' HUP # like a postmaster that is starting
  if [[ -e $host/broken ]]; then
    echo "$0: error while loading shared libraries" >&2
    exit 127
  fi
  LC_ALL=C "$bin/pg_controldata" "$2" | sed -n 's/^Database cluster state: *//p' >>"$host/starts"
  if [[ -e $host/slow ]]; then
    for _ in {1..60}; do
      printf '%%16384s' '' >/dev/null
      read -rt 0.2 <>"$root/silent"
    done
    echo finished >>"$host/slow-starts"
  fi
fi
exec "$bin/postgres" "$@"
`

// instrument gives a new cluster postgresScript, a WAL archive and logical decoding.
func (c *cluster) instrument(cfg *testbed.ClusterConfig) error {
	cfg.BinDir = filepath.Join(c.dir, "bin")
	if err := c.installScript(cfg.BinDir); err != nil {
		return err
	}
	cfg.Parameters["wal_level"] = "logical"
	cfg.Env = append(cfg.Env,
		fmt.Sprintf("PGHAD_POSTGRES_ARCHIVE_COMMAND=test ! -e %[1]s/%%f && cp %%p %[1]s/.$$ && mv %[1]s/.$$ %[1]s/%%f", c.archive()),
		fmt.Sprintf("PGHAD_BACKUP_RESTORE_COMMAND=cp %s/%%f %%p", c.archive()))
	return c.account.MakeDir(c.archive())
}

// installScript fills a directory with postgresScript and links to PostgreSQL's other binaries.
func (c *cluster) installScript(dir string) error {
	if err := c.account.MakeDir(dir); err != nil {
		return err
	}
	programs, err := os.ReadDir(c.binDir)
	if err != nil {
		return err
	}
	for _, program := range programs {
		if program.Name() == "postgres" {
			continue
		}
		if err := os.Symlink(filepath.Join(c.binDir, program.Name()), filepath.Join(dir, program.Name())); err != nil {
			return err
		}
	}
	silent := filepath.Join(c.dir, "silent")
	if err := syscall.Mkfifo(silent, 0o600); err != nil {
		return err
	}
	if err := c.account.Own(silent); err != nil {
		return err
	}
	return testbed.WriteExecutable(filepath.Join(dir, "postgres"), fmt.Appendf(nil, postgresScript, c.binDir, c.dir))
}

// recorded returns the lines that postgresScript has written to a file, by server.
func (c *cluster) recorded(file string) (map[string][]string, error) {
	lines := map[string][]string{}
	for _, name := range c.Servers() {
		text, err := os.ReadFile(filepath.Join(c.dir, name, file))
		if ignoreMissing(err) != nil {
			return nil, err
		}
		for line := range strings.Lines(string(text)) {
			lines[name] = append(lines[name], strings.TrimSpace(line))
		}
	}
	return lines, nil
}

// clearRecords makes recorded return only later starts.
func (c *cluster) clearRecords() error {
	var errs []error
	for _, name := range c.Servers() {
		for _, file := range []string{startsFile, slowStartsFile} {
			errs = append(errs, ignoreMissing(os.Remove(filepath.Join(c.dir, name, file))))
		}
	}
	return errors.Join(errs...)
}

// controlData returns the fields that pg_controldata prints.
func (n *node) controlData(ctx context.Context) (map[string]string, error) {
	cmd := exec.CommandContext(ctx, filepath.Join(n.binDir, "pg_controldata"), n.path("data"))
	cmd.Env = append(os.Environ(), "LC_ALL=C")
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("could not read the control file of %s: %w", n.name, err)
	}
	fields := map[string]string{}
	for line := range strings.Lines(string(out)) {
		name, value, _ := strings.Cut(line, ":")
		fields[name] = strings.TrimSpace(value)
	}
	return fields, nil
}

// number returns the result of a query for one integer.
func (n *node) number(ctx context.Context, sql string) (int, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout) // a suspended server never answers
	defer cancel()
	rows, err := n.query(ctx, "postgres", sql)
	if err != nil {
		return 0, fmt.Errorf("%s: %w", n.name, err)
	}
	if len(rows) != 1 {
		return 0, fmt.Errorf("%s: %d rows from %s", n.name, len(rows), sql)
	}
	return strconv.Atoi(rows[0])
}

// reign identifies a primary. Every promotion changes it.
type reign struct {
	server   string
	timeline int
}

// findPrimary queries the servers for the one that is not in recovery.
func (t *trial) findPrimary(ctx context.Context) (reign, error) {
	errs := []error{errors.New("no server is a primary")}
	for _, name := range t.Servers() {
		timeline, err := t.node(name).number(ctx, "SELECT ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int")
		if err == nil {
			return reign{name, timeline}, nil
		}
		errs = append(errs, err)
	}
	return reign{}, errors.Join(errs...)
}

// term is an entry in the output of `pghad history`.
type term struct {
	ID        int            `json:"id"`
	Primary   string         `json:"primary"`
	Cause     string         `json:"cause"`
	Loss      map[string]any `json:"loss"`
	LostSlots []string       `json:"lost_slots"`
	Outages   []struct {
		From time.Time `json:"from"`
		To   time.Time `json:"to"`
	} `json:"outages"`
}

func (c *cluster) history(ctx context.Context) ([]term, error) {
	out, err := c.Command(ctx, "history", "-o", "json")
	if err != nil {
		return nil, err
	}
	var history struct {
		Terms []term `json:"terms"`
	}
	if err := json.Unmarshal([]byte(out), &history); err != nil {
		return nil, fmt.Errorf("could not parse the history: %w", err)
	}
	return history.Terms, nil
}

func (c *cluster) archive() string { return filepath.Join(c.dir, "archive") }

// checkArchived verifies that the archive has the segments from first to last, on any timeline.
func (c *cluster) checkArchived(first, last int) error {
	const segmentsPerLog = 1 << 32 / segmentSize
	for segment := first; segment <= last; segment++ {
		name := fmt.Sprintf("????????%08X%08X", segment/segmentsPerLog, segment%segmentsPerLog)
		if err := c.checkArchivedFile(name); err != nil {
			return err
		}
	}
	return nil
}

func (c *cluster) checkArchivedFile(pattern string) error {
	found, err := filepath.Glob(filepath.Join(c.archive(), pattern))
	if err == nil && len(found) == 0 {
		return fmt.Errorf("the archive lacks %s", pattern)
	}
	return err
}

// segmentOf returns the number of the segment that contains a position such as 0/3000028.
func segmentOf(lsn string) (int, error) {
	var high, low int
	if _, err := fmt.Sscanf(lsn, "%X/%X", &high, &low); err != nil {
		return 0, fmt.Errorf("invalid WAL position %q: %w", lsn, err)
	}
	return (high<<32 + low) / segmentSize, nil
}
