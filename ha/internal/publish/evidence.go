package publish

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

const (
	// checkInterval is the interval between fitness checks, and recheckInterval replaces it after a
	// failure. They bound the cost of the checks, so they do not depend on the timing.
	checkInterval   = 25 * time.Second
	recheckInterval = 4 * time.Second
	// evidenceLifetime is how long a completed check counts as recent.
	evidenceLifetime = 45 * time.Second
	// maxUnopened limits the databases that a record lists.
	maxUnopened = 100
	// maxWeakCommits limits the roles and databases in stored.Fitness.WeakCommits.
	maxWeakCommits = 10
)

// Evidence schedules pg.Controller.CheckFitness, and derives stored.Member.Fitness from their
// results. A failure counts only if two consecutive checks find it. That ignores a slow login, and gives
// the other nodes time to test the same database.
type Evidence struct {
	next       time.Time // when the next check is due
	generation uint64    // the server that the last check ran on
	suspects   []string  // the suspects of the last check
	replaced   bool      // the binaries had been replaced when the last check began

	last      pg.Fitness
	helped    uint64    // the server for which the last check found pg.Fitness.RestartHelps, or 0
	completed time.Time // when the last check ended whose result was clear
	published stored.Fitness
}

// Begin reports whether a check should start now, and returns the databases that other nodes could not
// open. No check starts during a failover.
func (e *Evidence) Begin(v View) (suspects []string, due bool) {
	if v.Server.Generation != e.generation { // Unlike the other findings, this one ends with its server.
		e.published.LoadProblem = ""
	}
	servesAsPrimary := v.Server.IsPrimary() && v.Server.GateOpen
	servesAsStandby := v.Server.IsStandby() && v.Server.Streams()
	serves := servesAsPrimary || servesAsStandby
	if !serves || v.Server.NoSessions || v.Records.Failover.Value.Open() {
		return nil, false
	}
	for _, h := range v.Records.Members {
		if h.Name != v.Name && h.Value.Fitness != nil {
			suspects = append(suspects, h.Value.Fitness.Unopened...)
		}
	}
	isNew := func(name string) bool { return !slices.Contains(e.suspects, name) && e.last.Unopened[name] == "" }
	replaced := slices.Contains(v.Server.Pending, stored.PendingBinaries)
	isSameServer := v.Server.Generation == e.generation && replaced == e.replaced
	if v.Now.Before(e.next) && isSameServer && !slices.ContainsFunc(suspects, isNew) {
		return nil, false
	}
	e.next = v.Now.Add(recheckInterval)
	e.generation = v.Server.Generation
	e.suspects = suspects
	e.replaced = replaced
	return suspects, true
}

// Complete records the result of a check.
func (e *Evidence) Complete(v View, found pg.Fitness) {
	unopened := slices.Sorted(maps.Keys(found.Unopened))
	next := stored.Fitness{
		Unopened:   unopened[:min(len(unopened), maxUnopened)],
		TLS:        found.TLS,
		Parameters: found.Parameters,

		LoadProblem:      found.LoadProblem,
		CollationProblem: e.collationProblem(v, found),
		CollationsMatch:  len(found.Miscollated) == 0,
	}
	if v.Server.IsPrimary() {
		next.WeakCommits = found.WeakCommits[:min(len(found.WeakCommits), maxWeakCommits)]
	}
	failed := found.ConfigProblem != ""
	if e.last.ConfigProblem != "" {
		next.ConfigProblem = found.ConfigProblem
	}
	for _, name := range next.Unopened {
		if v.othersOpen(name) {
			failed = true
			if e.last.Unopened[name] != "" && next.DatabaseProblem == "" {
				next.DatabaseProblem = fmt.Sprintf("it cannot open database %q: %s", name, found.Unopened[name])
			}
		}
	}
	if next.ConfigProblem == "" && !found.TLS && v.followsLeaderWithTLS() {
		next.ConfigProblem = "ssl is off, but the primary's clients may require it"
		failed = true
	}
	e.next = v.Now.Add(checkInterval)
	if failed || found.LoadProblem != "" {
		e.next = v.Now.Add(recheckInterval)
	}
	if !failed || next.ConfigProblem != "" || next.DatabaseProblem != "" {
		e.completed = v.Now
	}
	e.last = found
	e.published = next
	e.helped = 0
	if found.RestartHelps {
		e.helped = e.generation
	}
}

// RestartHelps returns pg.Fitness.RestartHelps if the last check ran on this server, and otherwise false.
func (e *Evidence) RestartHelps(server pg.Status) bool {
	return e.helped != 0 && e.helped == server.Generation
}

// collationProblem returns the value of stored.Fitness.CollationProblem. A mismatch that the leader has
// too does not count, because no other node would be known to do better.
func (e *Evidence) collationProblem(v View, found pg.Fitness) string {
	leader, _ := v.Records.Member(v.leader())
	switch {
	case len(found.Miscollated) == 0, v.leader() == v.Name:
		return ""
	// The finding must outlast the leader's record, because it matters most in the next election.
	case leader.Fitness == nil || !leader.Fitness.Recent:
		return e.published.CollationProblem
	case leader.Fitness.CollationsMatch:
		return fmt.Sprintf("its host has another collation version than the primary's, so queries in database %q can miss rows", found.Miscollated[0])
	}
	return ""
}

// Record returns the value of stored.Member.Fitness.
func (e *Evidence) Record(now time.Time) *stored.Fitness {
	fitness := e.published
	fitness.Recent = !e.completed.IsZero() && now.Sub(e.completed) < evidenceLifetime
	return &fitness
}

func (v View) leader() string {
	if v.Records.Follows() {
		return v.Records.StandbyLeader.Holder
	}
	return v.Records.Quorum.Value.Primary.Node
}

// followsLeaderWithTLS reports whether the leader is another node, and offers TLS to its clients.
func (v View) followsLeaderWithTLS() bool {
	leader, _ := v.Records.Member(v.leader())
	return v.leader() != v.Name && leader.Fitness != nil && leader.Fitness.TLS
}

// othersOpen reports whether the leader is presumed to open a database or, on the leader, whether a
// replica is.
func (v View) othersOpen(database string) bool {
	if v.leader() != v.Name {
		leader, _ := v.Records.Member(v.leader())
		return leader.Fitness == nil || !slices.Contains(leader.Fitness.Unopened, database)
	}
	return slices.ContainsFunc(v.Records.Members, func(h stored.Host) bool {
		if h.Name == v.Name || h.Value.Witness {
			return false
		}
		fitness := h.Value.Fitness
		return fitness != nil && fitness.Recent && !slices.Contains(fitness.Unopened, database)
	})
}
