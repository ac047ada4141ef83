package stored

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/leasing"
	"github.com/pghad/pghad/pg"
)

// Lock is the state of a lock key as it was read. Holder is the key's value.
type Lock struct {
	Holder  string
	Created dcs.Revision
	Session dcs.SessionID
}

// Held reports whether a node holds the lock.
func (l Lock) Held() bool { return l.Created != 0 }

// Host is a node's name and member record, with the session that the record is attached to.
type Host struct {
	Name string
	record.Rec[Member]
	Session dcs.SessionID
}

// Cluster holds all decoded records of a cluster. It is the result of a single List, which is not a
// consistent snapshot across keys, so a write that depends on several records must guard on their
// revisions.
type Cluster struct {
	Keys record.Keys

	Leader        Lock
	LeaderTwin    Lock // companion key of `leader`; survives a manual deletion, after which the holder may still be active
	EpochManager  Lock
	StandbyLeader Lock            // held by the standby cluster's node that streams from the source cluster
	SyncReplica   Lock            // held by the synchronous standby in sync mode; informational only
	Alive         []string        // hosts that hold alive/<host>, sorted
	QuorumMembers []quorum.Member // holders of quorum/members/<host>, sorted

	// ReplacementLock is held by a primary that has stopped for an upgrade or a restore. The agents
	// start no failover meanwhile. It is advisory, because an election only makes the replacement void.
	ReplacementLock Lock

	// Departed names the primary that has left pghad, or is "". Errs then has an entry too.
	Departed string

	Initialize record.Rec[string]
	Timeline   record.Rec[pg.Timeline]
	History    record.Rec[History]
	Quorum     record.Rec[Quorum]
	Failover   record.Rec[FailoverState]
	Promoting  record.Rec[Promoting]
	Status     record.Rec[Status]
	Replics    record.Rec[ReplicsInfo]
	// The switchover records. SwitchoverErr is the error from decoding `switchover/master` or
	// `switchover/state`. It affects only the switchover, so it is not included in Errs.
	SwitchoverLock  Lock
	SwitchoverState record.Rec[record.SwitchoverPhase]
	Switchover      record.Rec[Switchover]
	SwitchoverErr   error
	// PatroniFailover is the record that shows a scheduled switchover to Patroni's tools. Nodes do
	// not act on it; see ShownSwitchover.
	PatroniFailover record.Rec[string]
	Demotion        record.Rec[Demotion]
	FormerHistory   record.Rec[History] // see AllTerms
	Generation      record.Rec[Generation]
	Maintenance     Maintenance
	// The cluster-wide configuration. ConfigErr is the error from decoding `config`. Nodes keep
	// their current configuration in that case, so it is not included in Errs.
	Config    record.Rec[record.Config]
	ConfigErr error
	Members   []Host     // sorted by name
	Removals  []string   // nodes that an operator has removed, sorted; see Removed
	Namesakes []Namesake // duplicate agents, which stay idle because their node name is in use
	Strays    []Stray    // agents whose data does not belong to this cluster
	Repairs   []Repair   // repairs of the embedded store, oldest first
	Votes     []HeldVote // votes of all elections that are still in the store
	Errs      []error    // errors for unreadable records, whose values are zero
	// Spoilt lists the records in Errs that are corrupt, as opposed to being in a newer format. The
	// names are relative to the prefix and sorted.
	Spoilt []string
	// Garbled lists the nodes whose member records are unreadable, sorted by name. Only the
	// revision is known, which lets the node overwrite its record.
	Garbled []Host
	// Ignored holds the errors for unreadable records that do not block the cluster, such as a
	// node's own records. Such a node is treated as if it had published nothing.
	Ignored []error

	// RemovedAt holds the times of the Removals whose records are readable.
	RemovedAt map[string]time.Time
	// CertificatesErr is set if `certificates` is in a newer format. A corrupt record counts as empty,
	// because the agents restore it from their copies.
	Certificates    record.Rec[Certificates]
	CertificatesErr error
}

// HeldVote is a stored vote with the key and revision that are needed to delete it.
type HeldVote struct {
	Key      string
	Revision dcs.Revision
	Vote
}

// Removed returns the nodes that an operator has removed and that have not rejoined.
func (c Cluster) Removed() []string {
	return slices.DeleteFunc(slices.Clone(c.Removals), func(host string) bool {
		_, back := c.Member(host)
		return back
	})
}

// Parse decodes the result of listing keys.Prefix().
func Parse(keys record.Keys, kvs []dcs.KV) Cluster { return parse(keys, kvs, nil) }

func parse(keys record.Keys, kvs []dcs.KV, cache decodeCache) Cluster {
	c := parser{Keys: keys, cache: cache}
	members := 0
	folder := keys.Member("")
	for _, kv := range kvs {
		if strings.HasPrefix(kv.Key, folder) {
			members++
		}
	}
	c.Members = slices.Grow(c.Members, members) // preallocate, because members are large
	for _, kv := range kvs {
		if err := c.add(kv); err != nil {
			c.Errs = append(c.Errs, withHint(keys, kv.Key, err))
			if !errors.Is(err, ErrNewer) {
				c.Spoilt = append(c.Spoilt, strings.TrimPrefix(kv.Key, keys.Prefix()))
			}
		}
	}
	slices.SortFunc(c.QuorumMembers, quorum.Member.Compare)
	if generation := c.Generation.Value; generation.AwaitReplica && generation.Keeps() {
		c.Quorum.Value.AwaitReplica = c.Quorum.Value.Version > 0 && c.Quorum.Value.K == 0
	}
	return c.Cluster
}

// parser builds a Cluster.
type parser struct {
	Cluster
	cache decodeCache // nil disables caching
}

// ignoreCorrupt treats a corrupt record as empty, so that it cannot block an election. It is used
// for the status records that every leader overwrites. It returns err if the record is in a newer
// format.
func (c *parser) ignoreCorrupt(key string, err error) error {
	if err == nil || errors.Is(err, ErrNewer) {
		return err
	}
	c.Ignored = append(c.Ignored, withHint(c.Keys, key, err))
	return nil
}

func (c *parser) add(kv dcs.KV) error {
	name, ok := strings.CutPrefix(kv.Key, c.Keys.Prefix())
	if !ok {
		return nil
	}
	switch name {
	case "leader":
		c.Leader = Lock{Holder: string(kv.Value), Created: kv.Created, Session: kv.Session}
	case "leader" + leasing.TwinSuffix:
		c.LeaderTwin = Lock{Holder: string(kv.Value), Created: kv.Created, Session: kv.Session}
	case "epoch_manager":
		c.EpochManager = Lock{Holder: string(kv.Value), Created: kv.Created, Session: kv.Session}
	case "standby_leader":
		c.StandbyLeader = Lock{Holder: string(kv.Value), Created: kv.Created, Session: kv.Session}
	case "sync_replica":
		c.SyncReplica = Lock{Holder: string(kv.Value), Created: kv.Created, Session: kv.Session}
	case "generation/lock":
		c.ReplacementLock = Lock{Holder: string(kv.Value), Created: kv.Created, Session: kv.Session}
	case "initialize":
		c.Initialize = record.Rec[string]{Value: strings.TrimSpace(string(kv.Value)), Revision: kv.Revision}
	case "timeline":
		c.Timeline.Revision = kv.Revision
		if len(kv.Value) > 0 {
			var err error
			if c.Timeline.Value, err = pg.ParseTimeline(string(kv.Value)); err != nil {
				return fmt.Errorf("record %s: %w", kv.Key, err)
			}
		}
	case "failover":
		c.PatroniFailover = record.Rec[string]{Value: string(kv.Value), Revision: kv.Revision}
	case "history":
		return decodeInto(c.cache, &c.History, kv)
	case "quorum":
		if err := decodeInto(c.cache, &c.Quorum, kv); err != nil {
			return err
		}
		if c.Quorum.Value.Version > 0 && !c.Follows() {
			if err := c.Quorum.Value.Validate(); err != nil {
				return fmt.Errorf("record %s: %w", kv.Key, err)
			}
		}
	case "failover_state":
		return decodeInto(c.cache, &c.Failover, kv)
	case "current_promoting_host":
		return c.addPromoting(kv)
	case "status":
		return c.ignoreCorrupt(kv.Key, decodeInto(c.cache, &c.Status, kv))
	case "config":
		config := decodeCached(c.cache, kv, DecodeConfig)
		c.Config.Revision = kv.Revision
		c.Config.Value, _ = config.value.(record.Config)
		c.ConfigErr = withHint(c.Keys, kv.Key, config.err)
	case "certificates":
		c.CertificatesErr = c.ignoreCorrupt(kv.Key, decodeInto(c.cache, &c.Certificates, kv))
	case "demotion":
		if err := decodeInto(c.cache, &c.Demotion, kv); err != nil {
			c.Ignored = append(c.Ignored, withHint(c.Keys, kv.Key, err))
		}
	case formerHistory:
		if err := decodeInto(c.cache, &c.FormerHistory, kv); err != nil {
			c.Ignored = append(c.Ignored, withHint(c.Keys, kv.Key, err))
		}
	case "generation":
		if err := decodeInto(c.cache, &c.Generation, kv); err != nil {
			c.Ignored = append(c.Ignored, withHint(c.Keys, kv.Key, err))
		}
	case "replics_info":
		return c.ignoreCorrupt(kv.Key, decodeInto(c.cache, &c.Replics, kv))
	default:
		if strings.HasPrefix(name, "switchover/") {
			c.addSwitchover(name, kv)
			return nil
		}
		if strings.HasPrefix(name, "maintenance") {
			return c.addMaintenance(name, kv)
		}
		if err := c.addChild(name, kv); err != nil {
			c.Ignored = append(c.Ignored, withHint(c.Keys, kv.Key, err))
		}
	}
	return nil
}

func (c *parser) addPromoting(kv dcs.KV) error {
	var mark struct {
		Departed string `json:"departed"`
	}
	err := decodeInto(c.cache, &c.Promoting, kv)
	if !errors.Is(err, ErrNewer) || json.Unmarshal(kv.Value, &mark) != nil || mark.Departed == "" {
		return err
	}
	c.Departed = mark.Departed
	return departedError(c.Departed)
}

// departedError is the error for the mark of a departure. It matches ErrNewer, as in earlier versions.
type departedError string

func (departedError) Unwrap() error { return ErrNewer }
func (e departedError) Error() string {
	return "the primary " + string(e) + " has left pghad and continues as a plain server; run pghad reset on the other nodes"
}

func (c *parser) addSwitchover(name string, kv dcs.KV) {
	switch name {
	case "switchover/lock":
		c.SwitchoverLock = Lock{Holder: string(kv.Value), Created: kv.Created, Session: kv.Session}
	case "switchover/state":
		phase := record.SwitchoverPhase(strings.TrimSpace(string(kv.Value)))
		c.SwitchoverState = record.Rec[record.SwitchoverPhase]{Value: phase, Revision: kv.Revision}
		switch phase {
		case record.SwitchoverNone, record.SwitchoverDone, record.SwitchoverFailed:
		default:
			if !phase.Open() {
				c.SwitchoverErr = withHint(c.Keys, kv.Key, fmt.Errorf("record %s: unknown switchover phase %.40q", kv.Key, phase))
			}
		}
	case "switchover/master":
		if err := decodeInto(c.cache, &c.Switchover, kv); err != nil {
			c.SwitchoverErr = withHint(c.Keys, kv.Key, err)
		}
	}
}

func (c *parser) addMaintenance(name string, kv dcs.KV) error {
	text := strings.TrimSpace(string(kv.Value))
	switch name {
	case "maintenance":
		c.Maintenance.Mode = record.Rec[record.MaintenanceMode]{Value: record.MaintenanceMode(text), Revision: kv.Revision}
		switch record.MaintenanceMode(text) {
		case record.MaintenanceOff, record.MaintenanceOn, record.MaintenanceLeaving:
		default:
			return fmt.Errorf("record %s: invalid value %.40q: expected %q, %q or an empty value", kv.Key, text, record.MaintenanceOn, record.MaintenanceLeaving)
		}
	case "maintenance/ts":
		c.Maintenance.Since = record.Rec[string]{Value: text, Revision: kv.Revision}
	case "maintenance/master":
		c.Maintenance.Master = record.Rec[string]{Value: text, Revision: kv.Revision}
	}
	return nil
}

func (c *parser) addChild(name string, kv dcs.KV) error {
	folder, host := path.Split(name)
	folder = strings.TrimSuffix(folder, "/")
	switch {
	case strings.HasSuffix(host, leasing.TwinSuffix): // a companion key carries no additional information
	case folder == "alive":
		c.Alive = append(c.Alive, host)
	case folder == "removed":
		c.addRemoval(host, kv)
	case folder == "repairs":
		return c.addRepair(host, kv)
	case folder == "quorum/members":
		member, err := quorum.ParseMember(string(kv.Value))
		if err != nil {
			return fmt.Errorf("lock %s: %w", kv.Key, err)
		}
		c.QuorumMembers = append(c.QuorumMembers, member)
	case folder == "members":
		info := Host{Name: host, Session: kv.Session}
		if err := decodeInto(c.cache, &info.Rec, kv); err != nil {
			info.Value = Member{}
			c.Garbled = append(c.Garbled, info)
			return err
		}
		c.Members = append(c.Members, info)
	case folder == "namesakes":
		duplicate, err := decodeValue[Namesake](c.cache, kv)
		if err != nil {
			return err
		}
		duplicate.Node = host
		c.Namesakes = append(c.Namesakes, duplicate)
	case folder == "strays":
		stray, err := decodeValue[Stray](c.cache, kv)
		if err != nil {
			return err
		}
		stray.Node = host
		c.Strays = append(c.Strays, stray)
	case strings.HasPrefix(folder, "election/"):
		vote, err := decodeValue[Vote](c.cache, kv)
		if err != nil {
			return err
		}
		c.Votes = append(c.Votes, HeldVote{Key: kv.Key, Revision: kv.Revision, Vote: vote})
	}
	return nil
}

// addRemoval adds a removal, which counts even if its value is unreadable.
func (c *parser) addRemoval(host string, kv dcs.KV) {
	c.Removals = append(c.Removals, host)
	removal, err := decodeValue[Removal](c.cache, kv)
	if err != nil || removal.At.IsZero() {
		return
	}
	if c.RemovedAt == nil {
		c.RemovedAt = map[string]time.Time{}
	}
	c.RemovedAt[host] = removal.At
}

func decodeInto[T any](cache decodeCache, target *record.Rec[T], kv dcs.KV) error {
	value, err := decodeValue[T](cache, kv)
	*target = record.Rec[T]{Value: value, Revision: kv.Revision}
	return err
}

// Member returns the record that a node has published about itself.
func (c Cluster) Member(host string) (Member, bool) {
	for _, h := range c.Members {
		if h.Name == host {
			return h.Value, true
		}
	}
	return Member{}, false
}

// PublishedBy returns the last WAL position that an incarnation of a node has published, or zero if
// there is none. The node's member record disappears with its session, like its locks, but the
// cluster status that it published as the leader remains. The target of a switchover has all WAL of
// the former primary, so that node's status counts for it until it publishes its own.
func (c Cluster) PublishedBy(m quorum.Member) pg.Position {
	var published pg.Position
	if info, ok := c.Member(m.Node); ok && info.Incarnation == m.Incarnation {
		published = pg.Position{Timeline: info.Timeline, LSN: pg.LSN(info.XlogLSN)}
	}
	status := c.Status.Value
	history := c.History.Value
	include := func(term Term, p pg.Position) {
		countsForNode := term.Primary == m.Node || history.endsWithSwitchover(term.ID, m.Node)
		if countsForNode && p.Compare(published) > 0 {
			published = p
		}
	}
	if term, ok := history.Find(status.Term); ok && status.Leader == term.Primary {
		include(term, pg.Position{Timeline: term.Timeline, LSN: status.Flushed})
	}
	// Rebuilt records have only the committed position. Without it, any lag would count as zero.
	if term, ok := history.Find(status.Committed.Term); ok {
		include(term, status.Committed.Position)
	}
	return published
}

// SeenBy returns the updated value of ReplicsInfo.Seen. The timeline and flushed arguments are the
// leader's timeline and WAL flush position. WAL that a standby has replayed has been flushed both
// by that standby and by the primary that sent it. If an incarnation's WAL later ends before that
// position, its disk was rolled back to an older state.
//
// Any replication client can report positions, so only the cluster's own standbys count, and only
// up to the primary's flush position. For example, a logical subscriber receives WAL before the
// synchronous standbys do, and may report that position to a new primary that has less WAL.
func (c Cluster) SeenBy(timeline pg.Timeline, flushed pg.LSN, senders []pg.Walsender) map[string]pg.Position {
	recorded := c.Quorum.Value.Config
	lineage := c.History.Value.Lineage(timeline)
	if flushed == 0 { // the server did not respond
		senders = nil
		flushed = math.MaxUint64
	}
	end := pg.Position{Timeline: timeline, LSN: flushed}
	replayed := map[string]pg.LSN{}
	count := map[string]int{}
	for _, s := range senders {
		replayed[s.Name] = min(s.Replay, flushed)
		count[s.Name]++
		// A witness replays nothing, and its flush position may be inside a record.
		if m, err := quorum.ParseMember(s.Name); err == nil && m.IsWitness() {
			replayed[s.Name] = 0
			if info, _ := c.Member(m.Node); info.Incarnation == m.Incarnation && info.Timeline == timeline && info.Floor == nil {
				replayed[s.Name] = min(info.Replayed, s.Flush, flushed)
			}
		}
	}
	seen := map[string]pg.Position{}
	for _, m := range recorded.D() {
		name := m.String()
		if before, ok := c.Replics.Value.Seen[name]; ok {
			seen[name] = before
			if before.Compare(end) > 0 { // older versions trusted any replication client
				seen[name] = end
			}
		}
		for _, standby := range recorded.D() {
			// A standby's position counts for that standby and for the primary that sent the WAL.
			if m != standby && m != recorded.Primary {
				continue
			}
			at := replayed[standby.String()]
			if at == 0 || count[standby.String()] > 1 { // a duplicate name is ambiguous
				continue
			}
			if at := (pg.Position{Timeline: lineage.Owner(at), LSN: at}); at.Compare(seen[name]) > 0 {
				seen[name] = at
			}
		}
	}
	// Even without a standby, no crash takes a primary back to an earlier timeline.
	start := pg.Position{Timeline: timeline, LSN: lineage.Begin(timeline)}
	primary := recorded.Primary
	if primary.Node != "" && start.LSN != 0 && start.Compare(seen[primary.String()]) > 0 {
		seen[primary.String()] = start
	}
	return seen
}

// HighestPledge returns the highest term that any node reports having voted in, followed or chosen
// for a transaction of its own (Member.Pledge).
func (c Cluster) HighestPledge() uint64 {
	var highest uint64
	for _, h := range c.Members {
		highest = max(highest, h.Value.Pledge)
	}
	return highest
}

// ValidVotes returns the votes that match the ID, nonce and electorate of the election in
// `failover_state`, sorted by member.
func (c Cluster) ValidVotes() []Vote {
	state := c.Failover.Value
	var votes []Vote
	for _, v := range c.Votes {
		if v.ID == state.ID && v.Nonce == state.Nonce && slices.Contains(state.Electorate, v.Member) {
			votes = append(votes, v.Vote)
		}
	}
	slices.SortFunc(votes, func(a, b Vote) int { return a.Member.Compare(b.Member) })
	return votes
}

// InOffice returns the term of the current leader. That requires that the last election has
// finished, and that its winner holds the leader lock and is the recorded primary. Otherwise
// InOffice returns an error that explains why there is no confirmed leader.
func (c Cluster) InOffice() (Term, error) {
	state := c.Failover.Value
	recorded := c.Quorum.Value
	switch {
	case !c.Leader.Held():
		return Term{}, fmt.Errorf("no node holds the leader lock")
	case state.Phase != PhaseTaken:
		return Term{}, fmt.Errorf("%s holds the leader lock, but election %d is still in phase %s", c.Leader.Holder, state.ID, state.Phase)
	case state.Winner.Node != c.Leader.Holder || recorded.Primary != state.Winner:
		return Term{}, fmt.Errorf("inconsistent records: %s holds the leader lock, election %d was won by %s, and the recorded primary is %s",
			c.Leader.Holder, state.ID, state.Winner, recorded.Primary)
	}
	term, ok := c.History.Value.Find(state.ID)
	if !ok {
		return Term{}, fmt.Errorf("the history record has no entry for term %d", state.ID)
	}
	term.Nonce = state.Nonce // The history lacks it for the first term, and for the terms of old releases.
	return term, nil
}
