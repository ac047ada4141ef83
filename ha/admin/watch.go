package admin

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/ha/view"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/inspect"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/warn"
)

// EventKind is the kind of an [Event]. The values are stable, and more may be added.
type EventKind string

const (
	// EventAppeared reports a cluster that exists when the watch starts, or is created later.
	EventAppeared EventKind = "appeared"
	// EventDisappeared reports that the store no longer has the cluster's records.
	EventDisappeared EventKind = "disappeared"
	// EventFailover reports that another node has become the primary without a handover.
	EventFailover EventKind = "failover"
	// EventSwitchover reports that the primary has handed over to another node.
	EventSwitchover EventKind = "switchover"
	// EventNewTerm reports any other term, as after a restart of the primary, a restore, or the
	// promotion of a standby cluster.
	EventNewTerm EventKind = "new_term"
	// EventLeaderLost reports that no node holds the leader lock anymore. The handover in a
	// switchover does not count.
	EventLeaderLost EventKind = "leader_lost"
	// EventHealthChanged reports a change in the verdict's code, in the failures that the cluster
	// tolerates, or in the codes of its health warnings.
	EventHealthChanged EventKind = "health_changed"
	// EventSynced reports that the preceding events describe the current state of all clusters. It
	// follows the initial events, and the events after each store error. It has no other field.
	EventSynced EventKind = "synced"
)

// Event is a change that [Watch] reports.
type Event struct {
	Kind    EventKind
	Cluster string
	// View is the state of the cluster when the change was noticed, which may be several terms
	// later. It is zero for EventDisappeared. Events share memory, so do not modify it.
	View view.View

	// From and To are the previous and the new term of a failover, a switchover or a new term. For
	// EventLeaderLost, From is the last term that had a primary.
	From, To view.Term
	// Cause is the reason why the term To began, as "pghad history" shows it.
	Cause string
	// PossibleLoss is true if the term To may lack acknowledged commits, as after a forced failover.
	// For the amount, see "pghad history".
	PossibleLoss bool
}

// Watch reports the changes in all clusters of the target's namespace, or in target.Cluster if that
// is set. It uses one watch of the store, and contacts no PostgreSQL server. Its views therefore
// contain only what the nodes report, whereas [Inspect] also checks the servers and the store.
//
// The sequence starts with EventAppeared for each cluster, followed by EventSynced. Terms come from
// the clusters' histories, so each later term is reported once and in order, even if it began while
// the store was unreachable or the caller was busy. A term is reported when its promotion has
// finished. The other events compare two states, so a state that lasts only briefly may be skipped.
//
// If the store becomes unavailable, Watch yields an error and keeps reconnecting. The clusters' states
// are then unknown until the next EventSynced. The sequence ends when ctx is done, and after an error
// that matches [dcs.ErrInvalid] or [dcs.ErrClosed].
func Watch(ctx context.Context, target Target) iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		f, err := newFleet(target)
		if err != nil {
			yield(Event{}, err)
			return
		}
		watchCtx, cancel := context.WithCancel(ctx)
		updates := f.target.Store.Watch(watchCtx, f.prefix)
		defer func() {
			cancel()
			for range updates { // waits until the store's watch has ended
			}
		}()
		synced := false
		for update := range updates {
			if ctx.Err() != nil {
				return
			}
			if update.Err != nil { // The update has no keys, but the clusters have not disappeared.
				synced = false
				if !yield(Event{}, f.failure(update.Err)) || errors.Is(update.Err, dcs.ErrInvalid) {
					return
				}
				continue
			}
			events := f.update(update.KVs)
			if !synced {
				synced = true
				events = append(events, Event{Kind: EventSynced})
			}
			for _, event := range events {
				if !yield(event, nil) {
					return
				}
			}
		}
		if ctx.Err() == nil {
			yield(Event{}, f.failure(dcs.ErrClosed))
		}
	}
}

// fleet holds what a watch has reported.
type fleet struct {
	target   Target
	prefix   string
	started  bool // the initial state has been reported
	clusters map[string]*watchedCluster
	// disappeared holds the progress of clusters that have lost their records, so that their old
	// terms are not reported again if the records are rebuilt.
	disappeared map[string]termCursor
}

// watchedCluster holds what a watch has reported about one cluster.
type watchedCluster struct {
	reader    *stored.Reader
	kvs       []dcs.KV
	cursor    termCursor
	hasLeader bool
	health    string // see summarizeHealth
}

func newFleet(target Target) (*fleet, error) {
	target, err := target.withDefaults()
	if err != nil {
		return nil, err
	}
	prefix := namespacePrefix(target.Namespace)
	if target.Cluster != "" {
		keys, err := record.NewKeys(target.Namespace, target.Cluster)
		if err != nil {
			return nil, invalidTarget(err)
		}
		prefix = keys.Prefix()
	}
	return &fleet{target: target, prefix: prefix, clusters: map[string]*watchedCluster{}, disappeared: map[string]termCursor{}}, nil
}

func (f *fleet) failure(err error) error {
	return fmt.Errorf("could not watch the clusters in namespace %s: %w", f.target.Namespace, err)
}

// update returns the events that lead from the previous state of the namespace to the given one.
func (f *fleet) update(kvs []dcs.KV) (events []Event) {
	missing := maps.Clone(f.clusters)
	for name, own := range byCluster(f.target.Namespace, kvs) {
		delete(missing, name)
		events = append(events, f.updateCluster(name, own)...)
	}
	for _, name := range slices.Sorted(maps.Keys(missing)) {
		events = append(events, f.remove(name))
	}
	f.started = true
	return events
}

func (f *fleet) remove(name string) Event {
	f.disappeared[name] = f.clusters[name].cursor
	delete(f.clusters, name)
	return Event{Kind: EventDisappeared, Cluster: name}
}

// updateCluster returns the events of one cluster. Most updates only advance WAL positions, so it
// decodes only the values that have changed, and builds a view only if there is an event.
func (f *fleet) updateCluster(name string, kvs []dcs.KV) (events []Event) {
	c, known := f.clusters[name]
	if known && slices.EqualFunc(c.kvs, kvs, sameWrite) {
		return nil
	}
	if !known {
		keys, _ := record.NewKeys(f.target.Namespace, name) // byCluster has validated the name.
		c = &watchedCluster{reader: stored.NewReader(keys)}
	}
	c.kvs = slices.Clone(kvs) // A part of the update would keep all of it in memory.
	reading := f.target.newReading(c.reader.Parse(c.kvs))
	if known && c.cursor.isForOther(reading.Cluster) { // The name was reused between two updates.
		return append([]Event{f.remove(name)}, f.updateCluster(name, kvs)...)
	}
	if !known {
		f.add(name, c, reading)
		events = append(events, Event{Kind: EventAppeared})
	}
	events = append(events, c.advance(reading)...)
	if len(events) == 0 {
		return nil
	}
	state := inspect.View(f.target.Namespace, name, reading)
	for i := range events {
		events[i].Cluster = name
		events[i].View = state
	}
	return events
}

func sameWrite(a, b dcs.KV) bool {
	// A store that was restored from a backup may reuse revisions.
	return a.Revision == b.Revision && a.Key == b.Key && slices.Equal(a.Value, b.Value)
}

// add starts to follow a cluster.
func (f *fleet) add(name string, c *watchedCluster, reading clusterstate.Reading) {
	c.health = summarizeHealth(reading)
	history := reading.History.Value
	earlier, returned := f.disappeared[name]
	switch {
	case !f.started:
		c.cursor.skipsHistory = true
	case returned && !earlier.isForOther(reading.Cluster):
		c.cursor = earlier
	case len(history) > 0: // The cluster is new, so all terms but the first are news.
		c.cursor.last = history[0]
	}
	delete(f.disappeared, name)
	f.clusters[name] = c
}

// advance returns the events that lead to the given reading, without their cluster and view.
func (c *watchedCluster) advance(reading clusterstate.Reading) []Event {
	events := c.cursor.advance(reading.Cluster)
	handsOver := reading.SwitchoverState.Value == record.SwitchoverCommitted
	if reading.Leader.Held() {
		c.hasLeader = true
	} else if c.hasLeader && !handsOver {
		c.hasLeader = false
		events = append(events, Event{Kind: EventLeaderLost, From: termOf(c.cursor.last)})
	}
	if health := summarizeHealth(reading); health != c.health {
		c.health = health
		events = append(events, Event{Kind: EventHealthChanged})
	}
	return events
}

// summarizeHealth returns a value that changes when EventHealthChanged is due. It omits the texts,
// which contain amounts of lag.
func summarizeHealth(reading clusterstate.Reading) string {
	verdict, health := inspect.Assess(reading)
	codes, _ := warn.Split(health.Warnings)
	slices.Sort(codes)
	survivesZone := health.SurvivesZone != nil && *health.SurvivesZone
	return fmt.Sprint(verdict.Code, health.Tolerated, survivesZone, codes)
}

// termCursor is the position up to which a cluster's history has been reported.
type termCursor struct {
	origin string // distinguishes clusters of the same name; "" if unknown
	last   stored.Term
	// skipsHistory is true until the terms from before the start of the watch have been read.
	skipsHistory bool
}

// isForOther reports whether the records belong to another cluster than the reported terms do.
func (c *termCursor) isForOther(records stored.Cluster) bool {
	origin := originOf(records)
	return origin != "" && c.origin != "" && origin != c.origin
}

// originOf returns "" if an unreadable record could give a wrong result.
func originOf(records stored.Cluster) string {
	if len(records.Errs) > 0 {
		return ""
	}
	return stored.Origin(records.History.Value, records.Quorum.Value)
}

// advance returns an event for each term that has begun since the last call.
func (c *termCursor) advance(records stored.Cluster) (events []Event) {
	if origin := originOf(records); origin != "" {
		c.origin = origin
	}
	possibleLoss := false
	for _, term := range records.History.Value {
		if term.ID <= c.last.ID {
			continue
		}
		// A winner that never finished its promotion was never the primary, but the loss that its
		// election accepted applies to the next term.
		possibleLoss = possibleLoss || term.Loss != nil
		if awaitsPromotion := term.Parent != 0 && term.SwitchAt == 0; awaitsPromotion {
			continue
		}
		if !c.skipsHistory {
			events = append(events, Event{
				Kind: kindOf(c.last, term), From: termOf(c.last), To: termOf(term), Cause: string(term.Cause), PossibleLoss: possibleLoss,
			})
		}
		c.last = term
		possibleLoss = false
	}
	mayBeUnreadable := len(records.History.Value) == 0 && len(records.Errs) > 0
	c.skipsHistory = c.skipsHistory && mayBeUnreadable
	return events
}

// kindOf classifies the change from one primary's term to the next.
func kindOf(from, to stored.Term) EventKind {
	replacesData := to.Cause == stored.CauseReplaced || to.Cause == stored.CausePromoted
	switch {
	case from.ID == 0, from.Primary == to.Primary, replacesData:
		return EventNewTerm
	case to.Cause == stored.CauseSwitchover:
		return EventSwitchover
	}
	return EventFailover
}

func termOf(t stored.Term) view.Term {
	return view.Term{ID: t.ID, Primary: t.Primary, Timeline: t.Timeline, Since: t.At}
}
