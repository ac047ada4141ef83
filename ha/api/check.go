package api

import (
	"fmt"
	"math"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/pg"
)

// checkResults holds the facts about a node that health checks test.
type checkResults struct {
	primary bool // the node accepts writes
	replica bool // the node can serve reads within the requested limits
	sync    bool // synchronous standby in sync mode
	quorum  bool // quorum member in quorum mode
	async   bool // no commit waits for this replica
	running bool // PostgreSQL responds
	live    bool // the agent is not stuck
	ready   bool // the node is ready for clients
	standby bool // the node is the leader of a standby cluster
}

// check defines the health check at one path.
type check struct {
	passes func(checkResults) bool
	// untagged is true if the check ignores tag filters in the query.
	untagged bool
	// bare is true if the check has no response body. Such checks are meant for process
	// supervisors.
	bare bool
	// ignoresDrain is true if the check still passes during a drain.
	ignoresDrain bool
}

// checks returns the Patroni-compatible health checks by path.
func checks() map[string]check {
	primary := check{untagged: true, passes: func(a checkResults) bool { return a.primary }}
	standbyLeader := check{untagged: true, passes: func(a checkResults) bool { return a.standby }}
	replica := check{passes: func(a checkResults) bool { return a.replica }}
	sync := check{passes: func(a checkResults) bool { return a.replica && a.sync }}
	async := check{passes: func(a checkResults) bool { return a.replica && a.async }}
	readSync := check{passes: func(a checkResults) bool { return a.primary || a.replica && a.sync }}
	return map[string]check{
		"/": primary, "/primary": primary, "/master": primary, "/read-write": primary,
		"/leader":         {untagged: true, passes: func(a checkResults) bool { return a.primary || a.standby }},
		"/standby-leader": standbyLeader, "/standby_leader": standbyLeader,
		"/replica": replica, "/slave": replica,
		"/read-only": {passes: func(a checkResults) bool { return a.primary || a.standby || a.replica }},
		"/sync":      sync, "/synchronous": sync, "/read-only-sync": readSync, "/read-only-synchronous": readSync,
		"/quorum":           {passes: func(a checkResults) bool { return a.replica && a.quorum }},
		"/read-only-quorum": {passes: func(a checkResults) bool { return a.primary || a.replica && a.quorum }},
		"/async":            async, "/asynchronous": async,
		"/health":    {untagged: true, ignoresDrain: true, passes: func(a checkResults) bool { return a.running }},
		"/liveness":  {untagged: true, ignoresDrain: true, bare: true, passes: func(a checkResults) bool { return a.live }},
		"/readiness": {untagged: true, bare: true, passes: func(a checkResults) bool { return a.ready }},
	}
}

// limits holds the conditions that a health check's query places on a replica.
type limits struct {
	lag         uint64 // maximum lag in bytes
	limited     bool   // the query specifies a lag
	received    bool   // measure received instead of replayed WAL (/readiness only)
	replication string // required replication_state; "" for any
	tags        map[string]string
}

const tagPrefix = "tag_"

// readLimits parses the query of a health check. Its error is sent to the client.
func readLimits(query url.Values) (limits, error) {
	l := limits{replication: query.Get("replication_state"), tags: map[string]string{}}
	if text := query.Get("lag"); text != "" {
		lag, err := parseBytes(text)
		if err != nil {
			return limits{}, fmt.Errorf("invalid lag: %w", err)
		}
		l.lag = lag
		l.limited = true
	}
	switch mode := query.Get("mode"); mode {
	case "", "apply":
	case "write":
		l.received = true
	default:
		return limits{}, fmt.Errorf("invalid mode %.40q: expected apply or write", mode)
	}
	for name, values := range query {
		if tag, is := strings.CutPrefix(name, tagPrefix); is {
			l.tags[tag] = values[0]
		}
	}
	return l, nil
}

// parseBytes parses a size in PostgreSQL's notation, ignoring case: 1048576, 16kB, 10 MB.
func parseBytes(text string) (uint64, error) {
	number := strings.TrimSpace(text)
	unit := strings.ToLower(strings.TrimLeft(number, "0123456789."))
	number = number[:len(number)-len(unit)]
	factor, known := map[string]float64{"": 1, "b": 1, "kb": 1 << 10, "mb": 1 << 20, "gb": 1 << 30, "tb": 1 << 40}[strings.TrimSpace(unit)]
	size, err := strconv.ParseFloat(number, 64)
	if !known || err != nil || size*factor >= math.MaxInt64 {
		return 0, fmt.Errorf("%.40q is not a size; use a number of bytes or a number with a unit, such as 16kB or 10MB", text)
	}
	return uint64(size * factor), nil
}

// evaluate computes the health check results at the given time.
func (h Health) evaluate(now time.Time, l limits) checkResults {
	s := h.server
	alive := s.Health == pg.HealthAlive
	a := checkResults{
		primary: h.isPrimary(now),
		running: alive && !h.witness, // load balancers use /health too
		live:    !h.hangs || h.maintenance,
	}
	acceptsReads := s.Role == pg.RoleStandby && s.GateOpen && !s.NoSessions
	inService := a.running && !h.hangs && !h.leaving
	followsCluster := !h.diverged && !h.replayStopped
	standby := acceptsReads && inService && followsCluster && !h.miscollated
	lag, known := h.lag(now, false)
	recordsAreFresh := h.recordsAreFresh(now)
	a.standby = standby && h.standbyLeader && recordsAreFresh
	takesLoad := h.tags["noloadbalance"] != true
	withinLag := !l.limited || known && lag <= l.lag
	inRequestedState := l.replication == "" || l.replication == h.replicationState()
	matchesQuery := withinLag && inRequestedState
	isReplica := standby && !a.standby
	a.replica = isReplica && takesLoad && matchesQuery
	if recordsAreFresh {
		a.sync = h.member && h.mode == quorum.ModeSync
		a.quorum = h.member && h.mode == quorum.ModeQuorum
		a.async = !a.sync && !a.quorum
	}
	most := h.maxLag
	if l.limited {
		most = l.lag
	}
	lag, known = h.lag(now, l.received)
	caughtUp := s.Streams() && known && lag <= most
	a.ready = a.primary || standby && caughtUp
	return a
}

// recordsAreFresh reports whether the node has read the store within the last TTL.
func (h Health) recordsAreFresh(now time.Time) bool {
	return !h.seenStore.IsZero() && now.Sub(h.seenStore) < h.ttl
}

// isPrimary reports whether the node accepts writes: its write lease is valid, and its server is a
// primary that is open to clients.
func (h Health) isPrimary(now time.Time) bool {
	s := h.server
	hasWriteLease := now.Before(h.writableUntil)
	openToClients := s.GateOpen && !h.leaving && !h.PoolerClosed
	switch {
	case !hasWriteLease || !openToClients || h.cannotCommit:
		return false
	case s.Health == pg.HealthAlive:
		return s.Role == pg.RolePrimary
	case h.unobserved:
		return true
	}
	// A single failed probe does not prove that the server is down.
	brieflyUnknown := !s.UnknownSince.IsZero() && now.Sub(s.UnknownSince) < h.ttl/2
	return h.admitted && s.Process == pg.ProcessRunning && brieflyUnknown
}

// lag returns a standby's replication lag in bytes, and whether that value is reliable.
func (h Health) lag(now time.Time, received bool) (behind uint64, known bool) {
	s := h.server
	most := max(h.leaderLSN, s.Replayed)
	has := s.Replayed
	if s.ReceivedValid {
		most = max(most, s.Received)
		if received {
			has = max(has, s.Received)
		}
	}
	fresh := h.recordsAreFresh(now) && h.leaderLSN > 0
	return uint64(most - has), fresh || s.Streams()
}

// replicationState returns Patroni's replication_state, or "" if the server is not streaming.
func (h Health) replicationState() string {
	if h.server.Role == pg.RoleStandby && h.server.Streams() {
		return "streaming"
	}
	return ""
}

// tagged reports whether the node has all of the requested tags.
func (h Health) tagged(asked map[string]string) bool {
	for name, want := range asked {
		has, there := h.tags[name]
		text, isText := has.(string)
		if !isText {
			text = strings.ToLower(fmt.Sprint(has))
		}
		if !there || text != want {
			return false
		}
	}
	return true
}
