package inspect

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/configkey"
	"github.com/pghad/pghad/internal/stored"
)

// NewReading combines the records with the current time and the cluster's maximum_lag_on_failover.
// The maxLag argument applies unless the cluster-wide configuration sets a valid limit.
func NewReading(records stored.Cluster, now time.Time, maxLag uint64) clusterstate.Reading {
	text := strings.Trim(string(records.Config.Value.Values["maximum_lag_on_failover"]), `"`)
	if size, err := configkey.ParseSize(text); err == nil && size > 0 {
		maxLag = uint64(size)
	}
	return clusterstate.Reading{Cluster: records, At: now, MaxLag: maxLag}
}

// pingTimeout is the timeout for a ping of a PostgreSQL server.
const pingTimeout = 1200 * time.Millisecond

// errPingTimeout is the cause of a ping that timed out.
var errPingTimeout = fmt.Errorf("no response within %s", pingTimeout)

// WithTimeout limits ping to the time that an inspection waits for a server.
func WithTimeout(ping clusterstate.Ping) clusterstate.Ping {
	return func(ctx context.Context, address string) error {
		ctx, cancel := context.WithTimeoutCause(ctx, pingTimeout, errPingTimeout)
		defer cancel()
		return ping(ctx, address)
	}
}
