package stored

import (
	"errors"
	"fmt"
	"strings"

	"github.com/pghad/pghad/ha/record"
)

// withHint extends the error for an unreadable record with the effect on the cluster and advice for
// the operator. The error already names the key.
func withHint(keys record.Keys, key string, err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, ErrNewer): // already includes a hint
		return err
	}
	return fmt.Errorf("%w; %s", err, hint(strings.TrimPrefix(key, keys.Prefix())))
}

// hint returns advice for an unreadable record.
func hint(name string) string {
	const (
		waits  = "nodes take no action until it is readable: "
		leader = "the primary rewrites it automatically; if there is no leader, "
	)
	switch name {
	case "quorum", "failover_state", "history", "current_promoting_host":
		return waits + leader + "restore its previous value, or run pghad rebuild-records"
	case "status", "replics_info":
		return "it is ignored, and the next primary rewrites it"
	case "timeline":
		return waits + leader + "set it to an empty value, which loses no information"
	case "maintenance":
		return waits + "set it to an empty or valid value"
	case "config":
		return "nodes keep their current configuration; restore its previous value, or set it to an empty value"
	case "generation":
		return "nodes keep any old data that they retain and replace no more data; restore its previous value, or set it to an empty value"
	case "switchover/state", "switchover/master":
		return "the primary will discard this switchover; request it again"
	}
	switch folder, _, _ := strings.Cut(name, "/"); folder {
	case "members":
		return "the node is ignored until its agent rewrites the record; check that the agent is running"
	case "quorum":
		return "the node is not counted; delete the key, and its agent will recreate it"
	case "election":
		return "the vote is not counted; the node votes again in the next election"
	}
	return waits + "restore its previous value"
}
