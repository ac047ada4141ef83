package nodeadmin

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// verifyRestart returns nil if the cluster works as it did before the restarts. Otherwise it
// returns an error that names each difference. The failure argument is the error of the restarts.
func (a *Agents) verifyRestart(ctx context.Context, failure error) error {
	interrupted := failure != nil && ctx.Err() != nil
	if interrupted || errors.Is(failure, admin.ErrRefused) {
		return failure
	}
	check := newRestartCheck(a.records, a.names(), a.Timing.HA(), time.Now())
	if failure != nil {
		check.replicas = nil // The remaining nodes were skipped.
	}
	for !check.isFinished(time.Now()) {
		if now, err := a.Records(ctx); err == nil {
			a.refreshPositions(ctx, &now, check.replicas)
			check.observe(now, time.Now())
		}
		if check.isFinished(time.Now()) || timectx.Pause(ctx, 200*time.Millisecond) != nil {
			break
		}
	}
	if harm := check.harm(); len(harm) > 0 {
		return task.Failed(errors.Join(failure, errors.New(strings.Join(harm, "; "))))
	}
	if failure != nil {
		return failure
	}
	if unknown := check.unconfirmed(); unknown != "" {
		return task.Unknown(fmt.Errorf("PostgreSQL was restarted, but %s; see pghad why", unknown))
	}
	for _, h := range check.now.Members {
		if h.Value.ReplayDelayed {
			a.Sayf("%s resumes streaming after its recovery_min_apply_delay", h.Name)
		}
	}
	return nil
}

// refreshPositions replaces the published WAL positions of the primary and of the awaited replicas
// with those that their agents report now. A cluster with few writes rarely publishes its positions.
func (a *Agents) refreshPositions(ctx context.Context, records *stored.Cluster, awaited map[string]time.Time) {
	for i, node := range records.Members {
		_, isAwaited := awaited[node.Name]
		isPrimary := node.Name == records.Status.Value.Leader
		if !isAwaited && !isPrimary {
			continue
		}
		current, err := a.queryPositions(ctx, node)
		if err != nil {
			continue // The published positions are older, but still valid.
		}
		if isPrimary {
			status := &records.Status.Value
			status.Flushed = max(status.Flushed, pg.LSN(current.Flushed))
			continue
		}
		replica := &records.Members[i].Value
		replica.Received = pg.LSN(current.Received)
		replica.Replayed = pg.LSN(current.Replayed)
	}
}

// walPositions is the key xlog in the response to GET /patroni.
type walPositions struct {
	Flushed  uint64 `json:"location"`
	Received uint64 `json:"received_location"`
	Replayed uint64 `json:"replayed_location"`
}

func (a *Agents) queryPositions(ctx context.Context, node stored.Host) (walPositions, error) {
	ctx, cancel := context.WithTimeout(ctx, a.Timing.Request)
	defer cancel()
	var response struct {
		Xlog walPositions `json:"xlog"`
	}
	peer := ha.Peer{Name: node.Name, APIURL: node.Value.APIURL}
	err := a.client.Ask(ctx, peer, http.MethodGet, "/patroni", nil, &response)
	return response.Xlog, err
}

// restartCheck compares a cluster before and after pghad restart.
type restartCheck struct {
	before, now stored.Cluster
	timing      ha.Timing
	deadline    time.Time

	// first is the first status that the check has read. It may be from before the primary's restart.
	first *record.Rec[stored.Status]
	// mark is a position that the primary has flushed since the restarts, or zero until it is known.
	mark pg.LSN
	// replicas maps each replica that has not been confirmed to the time since which it has had the
	// mark without reporting a problem, or to zero.
	replicas map[string]time.Time
}

// newRestartCheck returns the check for a restart of the given nodes. A restart of the primary
// affects every replica.
func newRestartCheck(before stored.Cluster, restarted []string, timing ha.Timing, now time.Time) *restartCheck {
	c := &restartCheck{before: before, now: before, timing: timing, replicas: map[string]time.Time{}}
	c.extendDeadline(now)
	primary := before.Leader.Holder
	for _, h := range before.Members {
		followsRestart := slices.Contains(restarted, primary) && h.Value.State == "streaming"
		affected := followsRestart || slices.Contains(restarted, h.Name)
		if affected && h.Name != primary && !h.Value.Witness {
			c.replicas[h.Name] = time.Time{}
		}
	}
	return c
}

// extendDeadline allows for replicas that restart by themselves, one at a time, to raise a limit.
func (c *restartCheck) extendDeadline(now time.Time) {
	c.deadline = now.Add(3 * c.timing.ElectionTimeout)
}

// observe processes the current records.
func (c *restartCheck) observe(records stored.Cluster, now time.Time) {
	c.now = records
	status := records.Status
	if c.first == nil {
		c.first = &status
	}
	isNewer := status.Revision != c.first.Revision || status.Value.Flushed > c.first.Value.Flushed
	isCurrent := isNewer && status.Value.Leader == records.Leader.Holder
	if c.mark == 0 && isCurrent {
		c.mark = status.Value.Flushed
	}
	if c.mark == 0 {
		return
	}
	for name := range c.replicas {
		c.observeReplica(name, now)
	}
}

func (c *restartCheck) observeReplica(name string, now time.Time) {
	replica, _ := c.now.Member(name)
	if replica.Progress != nil && replica.Progress.Stalled == 0 {
		c.extendDeadline(now)
	}
	receives := replica.State == "streaming" && max(replica.Received, replica.Replayed) >= c.mark
	// A delayed or lagging replica does not replay the mark in time. It is confirmed once it would
	// have published a pause.
	reportDelay := 2*c.timing.Observe + c.timing.RenewEvery
	switch since := c.replicas[name]; {
	case name == c.now.Leader.Holder, replica.ReplayDelayed:
		delete(c.replicas, name)
	case !receives || replica.ReplayStopped != "":
		c.replicas[name] = time.Time{}
	case replica.Replayed >= c.mark, !since.IsZero() && now.Sub(since) >= reportDelay:
		delete(c.replicas, name)
		c.extendDeadline(now)
	case since.IsZero():
		c.replicas[name] = now
	}
}

// isFinished reports whether all evidence is there, or the time is up.
func (c *restartCheck) isFinished(now time.Time) bool {
	return c.unconfirmed() == "" || !now.Before(c.deadline)
}

// harm describes what the cluster is known to have lost.
func (c *restartCheck) harm() []string {
	var harm []string
	former := c.before.Leader.Holder
	current := c.now.Leader.Holder
	if current != former && current != "" {
		harm = append(harm, fmt.Sprintf("the primary is now %s instead of %s; see pghad history", current, former))
	}
	if lost := c.lostSlots(); len(lost) > 0 {
		harm = append(harm, "these logical replication slots were lost, and their consumers must copy the data again: "+strings.Join(lost, ", "))
	}
	for _, h := range c.now.Members {
		if _, awaited := c.replicas[h.Name]; awaited && h.Value.ReplayStopped != "" {
			harm = append(harm, h.Name+" has stopped replaying WAL: "+h.Value.ReplayStopped)
		}
	}
	return harm
}

// lostSlots returns the logical slots that were usable before the restarts, and that a failover has
// lost or PostgreSQL has invalidated. A slot that is merely gone may have been dropped by its owner.
func (c *restartCheck) lostSlots() []string {
	var lost []string
	for _, term := range c.now.History.Value {
		if term.ID > c.before.Failover.Value.ID && term.LostSlots != "" {
			lost = append(lost, strings.Split(term.LostSlots, ", ")...)
		}
	}
	for _, slot := range c.now.Status.Value.Logical.Slots {
		wasValid := slices.ContainsFunc(c.before.Status.Value.Logical.Slots, func(s pg.LogicalSlot) bool {
			return s.Name == slot.Name && !s.Invalid
		})
		if slot.Invalid && wasValid {
			lost = append(lost, slot.Name)
		}
	}
	slices.Sort(lost)
	return slices.Compact(lost)
}

// unconfirmed describes the evidence that is still missing, or returns "".
func (c *restartCheck) unconfirmed() string {
	switch {
	case c.before.Follows(): // A standby cluster has no primary that the replicas could be compared with.
		return ""
	case c.mark == 0:
		return "no primary has published its status since"
	case len(c.replicas) > 0:
		return "replication has not resumed on " + strings.Join(slices.Sorted(maps.Keys(c.replicas)), ", ")
	}
	return ""
}
