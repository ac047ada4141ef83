package major

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/pg"
)

// Counters holds the values from a server's last checkpoint that pg_upgrade carries over to the new
// data.
type Counters struct {
	System     string `json:"system_id"`
	Major      int    `json:"major"`
	Checkpoint pg.LSN `json:"checkpoint"`
	// NextXID is the next transaction ID, including its epoch.
	NextXID   uint64 `json:"next_xid"`
	NextMulti uint64 `json:"next_multi"`
	NextOID   uint64 `json:"next_oid"`
	Clean     bool   `json:"clean"` // shut down cleanly as a primary
}

// Version returns the major version of a data directory.
func Version(dataDir string) (int, error) {
	text, err := datadir.Major(dataDir)
	if err != nil {
		return 0, err
	}
	version, err := strconv.Atoi(text)
	if err != nil {
		return 0, fmt.Errorf("invalid PG_VERSION in %s: %w", dataDir, err)
	}
	return version, nil
}

// Read returns the counters of a stopped server. The binaries in binDir must match the data's major
// version.
func Read(ctx context.Context, binDir, dataDir, user string) (Counters, error) {
	account, err := host.LookupUser(user)
	if err != nil {
		return Counters{}, err
	}
	version, err := Version(dataDir)
	if err != nil {
		return Counters{}, err
	}
	output, err := process.Programs{BinDir: binDir, User: account}.Run(ctx, "", "pg_controldata", "-D", dataDir)
	if err != nil {
		return Counters{}, fmt.Errorf("could not read the control file: %w", err)
	}
	c, err := parseCounters(output)
	if err != nil {
		return Counters{}, fmt.Errorf("could not parse the control file of %s: %w", dataDir, err)
	}
	c.Major = version
	return c, nil
}

// parseCounters parses the output of pg_controldata.
func parseCounters(output string) (c Counters, err error) {
	values := map[string]string{}
	for line := range strings.Lines(output) {
		if name, value, ok := strings.Cut(line, ":"); ok {
			values[name] = strings.TrimSpace(value)
		}
	}
	c.System = values["Database system identifier"]
	c.Clean = values["Database cluster state"] == "shut down"
	if c.Checkpoint, err = pg.ParseLSN(values["Latest checkpoint location"]); err != nil {
		return c, err
	}
	epoch, xid, _ := strings.Cut(values["Latest checkpoint's NextXID"], ":")
	for _, n := range []struct {
		to   *uint64
		text string
	}{{&c.NextXID, xid}, {&c.NextMulti, values["Latest checkpoint's NextMultiXactId"]}, {&c.NextOID, values["Latest checkpoint's NextOID"]}} {
		if *n.to, err = strconv.ParseUint(n.text, 10, 64); err != nil {
			return c, err
		}
	}
	high, err := strconv.ParseUint(epoch, 10, 32)
	c.NextXID |= high << 32
	return c, err
}

// maxAdvance is the maximum amount by which an upgrade may advance each counter. An upgrade
// consumes IDs because it re-creates every object in the schema.
const maxAdvance = 1 << 24

// Continues checks whether the counters in c could result from running pg_upgrade on the old server
// after its last shutdown. It returns "" if they could, and the reason otherwise. Upgraded data
// continues the old server's counters, whereas unrelated data does not.
func (c Counters) Continues(old Counters) string {
	follows := func(now, before uint64) bool { return now >= before && now-before <= maxAdvance }
	switch {
	case c.Major <= old.Major:
		return fmt.Sprintf("the new data is from PostgreSQL %d, which is not newer than the old version %d", c.Major, old.Major)
	case !c.Clean || !old.Clean:
		return "the old or the new data was not shut down cleanly as a primary"
	case c.Checkpoint <= old.Checkpoint:
		return fmt.Sprintf("the new data's last checkpoint at %s is not after the old data's at %s", c.Checkpoint, old.Checkpoint)
	case !follows(c.NextXID, old.NextXID) || !follows(c.NextMulti, old.NextMulti) || !follows(c.NextOID, old.NextOID):
		return "the new data's transaction, multixact, or object IDs do not continue from the old data"
	}
	return ""
}
