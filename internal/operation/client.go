// Package operation performs an operator's writes to the records of a cluster, so that each is
// applied at most once and has a known outcome. Package ha/admin builds its public operations on it.
//
// It also has the operations that only pghad's own commands use, because they are steps of a longer
// procedure: data replacement, departure, revocation, and rebuilding or forgetting the records.
package operation

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/defaults"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/internal/timing"
)

var (
	// ErrRefused means that the request is not possible now. Nothing was written.
	ErrRefused = errors.New("refused")
	// ErrOvertaken means that the awaited state can no longer be reached, because another client
	// has made a conflicting request.
	ErrOvertaken = errors.New("overtaken")
)

// DefaultRequester is recorded for a request that does not name a user.
const DefaultRequester = "operator"

// Config configures a Client. For its fields, see admin.OperatorConfig.
type Config struct {
	Store dcs.Store
	Keys  record.Keys

	Timing timing.Timing
	Clock  clock.Clock
	Wall   func() time.Time
	Rand   io.Reader
	Logger *slog.Logger
}

// Client reads and writes the records of one cluster. It runs no goroutines between calls, and is
// safe for concurrent use.
type Client struct {
	cfg    Config
	reader *stored.Reader // caches records across repeated reads
}

// NewClient validates cfg and returns a Client. It does not contact the store.
func NewClient(cfg Config) (*Client, error) {
	switch {
	case cfg.Store == nil:
		return nil, errors.New("operator: Store is required")
	case cfg.Keys == (record.Keys{}):
		return nil, errors.New("operator: Keys is required; see record.NewKeys")
	}
	cfg.Timing = cfg.Timing.Defaults()
	if err := cfg.Timing.Validate(); err != nil {
		return nil, fmt.Errorf("operator: %w", err)
	}
	cfg.Clock, cfg.Wall, cfg.Rand, cfg.Logger = defaults.Defaults(cfg.Clock, cfg.Wall, cfg.Rand, cfg.Logger)
	return &Client{cfg: cfg, reader: stored.NewReader(cfg.Keys)}, nil
}

// Config returns the configuration with its defaults.
func (c *Client) Config() Config { return c.cfg }

// Now returns the current time in the format used in records.
func (c *Client) Now() string { return c.cfg.Wall().UTC().Format(time.RFC3339) }

func (c *Client) request(ctx context.Context, what string) (context.Context, context.CancelFunc) {
	return timectx.With(ctx, c.cfg.Clock, c.cfg.Timing.Request, what)
}

// Read returns the current records.
func (c *Client) Read(ctx context.Context) (stored.Cluster, error) {
	ctx, cancel := c.request(ctx, "reading the records")
	defer cancel()
	kvs, err := clusterstate.List(ctx, c.cfg.Store, c.cfg.Keys)
	if err != nil {
		return stored.Cluster{}, err
	}
	return c.reader.Parse(kvs), nil
}

// ElectionGuards returns the guards for changing an election: there is no leader, and the election,
// quorum and maintenance records are unchanged since they were read.
func ElectionGuards(now stored.Cluster, keys record.Keys) []dcs.Guard {
	return []dcs.Guard{
		{Key: keys.Leader(), Absent: true},
		now.Quorum.Guard(keys.Quorum()),
		now.Failover.Guard(keys.FailoverState()),
		now.Maintenance.Mode.Guard(keys.Maintenance()),
	}
}

// VersionText returns the prefix that links a node's ConfigState.Problem to a version. The prefix
// is stored and parsed, so it must not change.
func VersionText(version uint64) string { return fmt.Sprintf("version %d: ", version) }

// ConfigProblem formats the reason why a node cannot apply a version, for
// record.ConfigState.Problem.
func ConfigProblem(version uint64, why string) string { return VersionText(version) + why }
