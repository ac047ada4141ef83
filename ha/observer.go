package ha

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/decide/role"
	"github.com/pghad/pghad/internal/leasing"
	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/internal/safeguard"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// observer reads the state of the local server and of the store. Except for its watches, only the
// loop's goroutine uses it.
type observer struct {
	*env

	idleCache    idleCache
	remembered   savedRevisions // revisions of the records that were last saved
	savedText    string         // the encoded form of savedRecords; see saved
	savedRecords stored.Remembered
	served       stored.Committed // the newest position that this node has committed as the current leader
	unreadable   lastError        // of reading the data directory
	refusal      error            // why the node does not accept the records; see safeguard.Judge
}

// observation is a snapshot of the local server and of the records in the store.
type observation struct {
	records   Records
	storeErr  error
	fromCache bool // the records came from the watch, not from a read; see idleCache
	server    pg.Status
	sampledAt time.Time // by the wall clock, when server was read
	data      role.Data
	disk      pg.OnDisk // valid only if data is present and no server is running
	diskErr   error     // why disk could not be read
	// inRecovery is true if the server is silent in maintenance mode, and its files show a standby.
	inRecovery bool
	// staleReason explains why the store is stale. It is "" if the store is current or unavailable.
	// See safeguard.Judge and clusterstate.Stale.
	staleReason string
	misled      bool // only other nodes have seen newer records than the store has
	// stray is true if the records belong to another cluster; staleReason is set as well.
	stray bool
	lost  bool // the node is a stray because an operator has declared it lost
}

func (v observation) recorded() quorum.Config { return v.records.Quorum.Value.Config }

// storeIsStale reports whether the node has read the store, but must not act on its records. That
// includes the store of a stray.
func (v observation) storeIsStale() bool { return v.staleReason != "" }

// storeIsCurrent reports whether the store is available and not stale.
func (v observation) storeIsCurrent() bool { return v.storeErr == nil && !v.storeIsStale() }

// mayNotBeStray reports whether the node counts as a stray although a record could not be decoded.
// The other records may then look like those of another cluster, even if they are the node's own.
func (v observation) mayNotBeStray() bool { return v.stray && len(v.records.Errs) > 0 }

// silent reports whether the server may be running, but has not reported its role. That includes a
// server that is shutting down, because any shutdown can hang, and sessions can still commit during
// a smart shutdown.
func (v observation) silent() bool {
	started := v.server.Process == pg.ProcessRunning || v.server.Process == pg.ProcessStopping
	unknown := v.server.Role == pg.RoleUnknown || v.server.Role == "" && started
	return unknown && !v.server.Ended()
}

// Records holds all of a cluster's records, which are the input of the pieces. Its Summary method
// returns a [record.Cluster]. The fields follow the layout of the store, and may change in any release.
type Records = stored.Cluster

// ReadRecords reads and decodes all of a cluster's records.
func ReadRecords(ctx context.Context, store dcs.Store, keys record.Keys) (Records, error) {
	return clusterstate.Read(ctx, store, keys)
}

// observe reads the server first and the store second, so that no decision is based on records that
// are older than the server's state. An idle node may skip reading the store; see idleCache.
// observe writes nothing; see learn.
func (o *observer) observe(ctx context.Context, idle bool) observation {
	var v observation
	bounded, cancel := o.request(ctx, "server status query")
	status, err := o.cfg.Postgres.Status(bounded)
	cancel()
	if err != nil {
		status = pg.Status{Process: pg.ProcessRunning, Health: pg.HealthUnknown, Role: pg.RoleUnknown, Err: err.Error()}
	}
	v.server = status
	v.sampledAt = o.cfg.Wall()
	v.data = role.DataPresent
	if v.server.Ended() {
		v.disk, v.data, v.diskErr = o.onDisk(ctx)
	} else if v.silent() && o.memory.State().Maintenance {
		v.inRecovery = o.inRecovery(ctx)
	}
	// Only an idle node takes its records from the watch, because a watch can lag. A primary that
	// had just written the quorum record could see the previous version and apply its setting, so
	// that commits would have fewer copies than the record claims.
	if kvs, cached := o.cachedRecords(idle, v.server); cached {
		v.records = o.cfg.Reader.Parse(kvs)
		v.fromCache = true
	} else {
		v.records, v.storeErr = o.read(ctx)
	}
	if v.storeErr != nil {
		return v
	}
	refusal := safeguard.JudgeNode(o.cfg.Name, o.memory.State(), o.saved(), v.records)
	// A stray remains one if the other cluster's store is emptied. It would otherwise rebuild its own
	// records there.
	remainsStray := errors.Is(o.refusal, safeguard.ErrForeign) && errors.Is(refusal, safeguard.ErrStale)
	if !remainsStray {
		o.refusal = refusal
	}
	// The node ignores records that do not continue its own, and not only older ones. It would
	// otherwise join a cluster that was created from a backup of its data, and be rewound.
	if o.refusal != nil {
		v.staleReason = o.refusal.Error()
		v.stray = errors.Is(o.refusal, safeguard.ErrForeign)
		v.lost = errors.Is(o.refusal, safeguard.ErrLost)
		return v
	}
	// A node that was down may have seen nothing newer than a store that was restored from a
	// backup, and that store may even name it as the primary. The node therefore also checks what
	// the other nodes have seen.
	known := v.records
	known.Status.Value.Committed = o.committed(known)
	v.staleReason = clusterstate.Stale(known)
	v.misled = v.storeIsStale()
	return v
}

// committed returns the cluster's newest committed position, which the leader knows before it has
// published it.
func (o *observer) committed(records Records) stored.Committed {
	published := records.Status.Value.Committed
	if o.served.Term < published.Term || o.served.Term == published.Term && !o.served.Position.Covers(published.Position) {
		return published
	}
	return o.served
}

// read reads and decodes all of the cluster's records.
func (o *observer) read(ctx context.Context) (Records, error) {
	ctx, cancel := o.request(ctx, "reading the store")
	defer cancel()
	asked := o.cfg.Clock.Now()
	kvs, err := clusterstate.List(ctx, o.cfg.Store, o.keys)
	if err != nil {
		return Records{}, err
	}
	// The leader lock is exempt, because this node's server may still be running as the primary.
	leasing.LockerOf(o.locker).ReleaseUnheld(kvs, o.keys.Leader())
	o.idleCache.read = watched{kvs: kvs}
	o.idleCache.currentAt = asked
	return o.cfg.Reader.Parse(kvs), nil
}

func (o *observer) onDisk(ctx context.Context) (pg.OnDisk, role.Data, error) {
	disk, err := o.cfg.Postgres.OnDisk(ctx)
	switch {
	case errors.Is(err, pg.ErrNoData):
		return disk, role.DataNone, err
	case errors.Is(err, pg.ErrIncompleteCopy) || (err == nil && o.memory.State().Copying):
		return disk, role.DataIncomplete, err
	case o.unreadable.note(err):
		o.cfg.Logger.WarnContext(ctx, "could not read the data directory", "error", err)
	}
	return disk, role.DataPresent, err
}

// inRecovery reports whether the files of a running server show that it is a standby. A promotion
// removes standby.signal before the server accepts writes, and the control file of a primary never
// shows archive recovery.
func (o *observer) inRecovery(ctx context.Context) bool {
	ctx, cancel := o.request(ctx, "reading the control file")
	defer cancel()
	disk, err := o.cfg.Postgres.OnDisk(ctx)
	return err == nil && disk.Standby && disk.State == "in archive recovery"
}

// ownLock returns the current acquisition of the leader lock and reports whether it belongs to this
// node. The acquisition belongs to this node if it is saved in the local state, or if the node
// acquired the lock in a transaction whose response was lost. The node recognizes the second case
// by the term's number and nonce, which it chose itself.
func ownLock(records Records, local LocalState, name string) (localstate.OfficeMark, bool) {
	leader := records.Leader
	state := records.Failover.Value
	current := localstate.OfficeMark{Term: state.ID, Nonce: state.Nonce, Token: leader.Created}
	if !leader.Held() || leader.Holder != name || state.Winner != local.Member(name) {
		return current, false // the node may have chosen the number for a term that it handed over
	}
	if current == local.Office { // the acquisition is saved
		return current, true
	}
	isPromisedTerm := state.ID == local.Pledge && state.Nonce == local.PledgeNonce
	choseTerm := isPromisedTerm && local.PledgeOwn
	return current, choseTerm && state.Phase == stored.PhaseTaken
}

// idleCache lets an idle node observe the cluster without reading the store.
//
// No decision is based on the watch. An idle node makes no decisions: its last step had nothing to
// do or wait for, its server is unchanged, and the watch shows no changes since the records were
// last read. Another read would only confirm that. WAL positions, which change constantly, are
// taken from the watch.
//
// Any event that wakes the node forces a read. So does the passage of time, because a silent watch
// may have lost its connection. The watch is trusted for RenewEvery + Observe after the latest of
// three times: the last read, the node's last write that the watch has delivered, and the watch's
// own AsOf time. A node therefore does not need to read if it publishes once per RenewEvery. Nor
// does it need to read if each session renewal confirms that the watch is current, as with etcd and
// the single-object stores.
type idleCache struct {
	// Set by other goroutines.
	watched atomic.Pointer[watched] // the last update from the watch; nil after an error

	// Used only by the loop's goroutine.
	server      pg.Status    // the last observed status, without positions
	read        watched      // the result of the last read
	currentAt   time.Time    // when that result was last known to be current
	confirmedAt time.Time    // the AsOf time of the last watch update that replaced a read
	wrote       dcs.Revision // the revision of the node's last write
	at          time.Time    // when that write was sent
}

// watched is a snapshot of the cluster's keys. The news field is computed on demand.
type watched struct {
	kvs  []dcs.KV
	news stored.News
	asOf time.Time // see dcs.Update
}

// noteWrite records the node's last write. A watch that has delivered the write is at least that
// current.
func (o *observer) noteWrite(rev dcs.Revision, sent time.Time) {
	o.idleCache.wrote = rev
	o.idleCache.at = sent
}

// cachedRecords returns the cluster's keys from the watch if the node may skip reading them. The
// idle argument is the result of the last reconcile step.
func (o *observer) cachedRecords(idle bool, server pg.Status) ([]dcs.KV, bool) {
	r := &o.idleCache
	latest := r.watched.Load()
	before := r.server
	r.server = server.Standing()
	if !idle || o.woken.Load() {
		return nil, false
	}
	if latest == nil { // the watch has failed or has not delivered anything yet
		return nil, false
	}
	if !reflect.DeepEqual(r.server, before) {
		return nil, false
	}
	wrote := func(kv dcs.KV) bool { return kv.Revision == r.wrote }
	switch {
	case r.wrote == 0 || !r.at.After(r.currentAt): // the store was read after the last write
	case slices.ContainsFunc(latest.kvs, wrote):
		r.currentAt = r.at
	default:
		return nil, false // the watch has not delivered this node's own write
	}
	if min(o.cfg.Clock.Since(r.currentAt), o.cfg.Clock.Since(latest.asOf)) >= o.cfg.Timing.RenewEvery+o.cfg.Timing.Observe {
		return nil, false
	}
	if r.read.news == nil {
		r.read.news = o.cfg.Reader.News(r.read.kvs)
	}
	if !latest.news.Equal(r.read.news) {
		return nil, false
	}
	r.confirmedAt = latest.asOf
	return latest.kvs, true
}

// recordsAsOf returns when the records of the last observation were last known to be current. An
// idle node may not have read the store for much longer than that.
func (o *observer) recordsAsOf() time.Time {
	if r := &o.idleCache; r.confirmedAt.After(r.currentAt) {
		return r.confirmedAt
	}
	return o.idleCache.currentAt
}

// otherNodes returns the other nodes according to the watch. It returns false if the store is
// unavailable or has not been read yet.
func (o *observer) otherNodes() ([]Peer, bool) {
	latest := o.idleCache.watched.Load()
	if latest == nil {
		return nil, false
	}
	var peers []Peer
	for _, h := range o.cfg.Reader.Parse(latest.kvs).Members {
		if h.Name != o.cfg.Name {
			peers = append(peers, Peer{Name: h.Name, APIURL: h.Value.APIURL})
		}
	}
	return peers, true
}

// watchStore wakes the loop whenever the cluster's keys change, unless only WAL positions changed.
// The watch is only a hint; the loop reads the store itself.
func (o *observer) watchStore(ctx context.Context) {
	var known stored.News
	for update := range o.cfg.Store.Watch(ctx, o.keys.Prefix()) {
		if update.Err != nil {
			known = nil
			o.idleCache.watched.Store(nil)
			o.notify()
			continue
		}
		news := o.cfg.Reader.News(update.KVs)
		o.idleCache.watched.Store(&watched{kvs: update.KVs, news: news, asOf: update.AsOf})
		if !news.Equal(known) {
			o.notify()
		}
		known = news
	}
}

// watchServer wakes the loop when the postmaster starts or exits.
func (o *observer) watchServer(ctx context.Context) {
	var generation uint64
	for ctx.Err() == nil {
		next, err := o.cfg.Postgres.WaitChange(ctx, generation)
		if err != nil {
			_ = timectx.Sleep(ctx, o.cfg.Clock, o.cfg.Timing.Observe)
			continue
		}
		generation = next
		o.notify()
	}
}

// stateUpdate contains the parts of an observation that must be saved in the local state.
type stateUpdate struct {
	// diverged, if not nil, is the reason why the data becomes a new incarnation. The new
	// incarnation is not a recorded member, and is rewound or re-cloned. It may be on a timeline
	// that the cluster is not on.
	diverged error
	timeline pg.Timeline
	election stored.FailoverState // the latest election; it becomes the promised term

	crashed bool // the server stopped as a primary without a shutdown checkpoint

	trusted bool              // save the store's highest term and quorum version
	read    savedRevisions    // revisions of the observed records
	records stored.Remembered // the records to save
	text    string            // the encoded records, or "" if they are already saved
}

// learn determines what to save from an observation, without writing anything. The leader's data is
// authoritative, so it is not checked for a manual promotion.
func (o *observer) learn(v observation, leads bool) stateUpdate {
	update := stateUpdate{crashed: v.data == role.DataPresent && needsCrashRecovery(v.server, v.disk)}
	if !leads {
		update.timeline, update.diverged = o.diverged(v)
	}
	if !v.storeIsStale() { // a promised term from another cluster would bar the node from its own
		update.election = v.records.Failover.Value
	}
	if !v.storeIsCurrent() || v.fromCache {
		return update
	}
	// Data that pghad has never managed may be in the wrong cluster, and must not be bound to it yet.
	if o.memory.State().Incarnation == "" && v.data == role.DataPresent {
		return update
	}
	// After an upgrade, the remembered system identifier proves that this node's data belonged to the
	// cluster, so it is kept until the data has been retired.
	if !leads && o.hasDataOfFormerSystem(v) {
		return update
	}
	at := v.server.Timeline
	if v.server.Ended() && v.disk.Clean {
		at = v.disk.Timeline
	}
	if lost, why := o.onLostBranch(v.records, at); why != nil && v.data != role.DataNone {
		update.timeline = max(update.timeline, lost)
		update.diverged = why
	}
	now := v.records
	update.trusted = true
	update.read = savedRevisions{
		failover:   now.Failover.Revision,
		quorum:     now.Quorum.Revision,
		history:    now.History.Revision,
		initialize: now.Initialize.Revision,
		config:     now.Config.Revision,
	}
	changed := update.read != o.remembered
	complete := len(now.Errs) == 0 && now.Quorum.Value.Version > 0 && now.Initialize.Exists()
	if changed && complete {
		update.records = o.recordsToSave(now)
		update.text = string(stored.Encode(update.records))
	}
	return update
}

// hasDataOfFormerSystem reports whether the local data has the system identifier that the node
// remembers, while the cluster now has another one.
func (o *observer) hasDataOfFormerSystem(v observation) bool {
	remembered := o.memory.State().SystemID
	current := v.records.Initialize.Value
	if remembered == "" || current == "" {
		return false
	}
	ofData := cmp.Or(v.server.SystemID, v.disk.SystemID)
	return ofData == remembered && remembered != current
}

// rememberDoubts records on disk that the local data may have lost WAL.
func (o *observer) rememberDoubts(ctx context.Context, v observation, crashed bool) error {
	doubt, err := o.doubts.Look(o.memory, v.server, v.disk, v.records.Status.Revision)
	if err == nil && (crashed || o.memory.State().Crashed != pg.Position{}) {
		err = o.rememberCrash(v.recorded())
	}
	if err == nil && doubt != "" {
		o.cfg.Logger.WarnContext(ctx, "local data may be missing recent commits; this node's vote cannot decide an election by itself", "cause", doubt)
	}
	return err
}

// remember saves a stateUpdate, which was derived from the given records, in a single write.
func (o *observer) remember(ctx context.Context, records Records, update stateUpdate) (err error) {
	incarnation := ""
	if update.diverged != nil {
		if incarnation, err = o.newIncarnation(ctx, update.diverged); err != nil {
			return err
		}
	} else if !update.trusted {
		return nil
	}
	err = o.memory.Update(func(s *LocalState) {
		if update.diverged != nil {
			s.Begin(incarnation, update.timeline, update.election)
		}
		if update.trusted {
			s.Learn(o.cfg.Name, records, update.text)
		}
	})
	if err == nil && update.text != "" {
		o.remembered = update.read
		o.savedText = update.text
		o.savedRecords = update.records
	}
	return err
}

// savedHistory returns the saved history if the store's history has changed since it was saved, and
// nil otherwise.
func (o *observer) savedHistory(records Records) stored.History {
	if records.History.Revision == o.remembered.history {
		return nil
	}
	return o.saved().History
}

// saved returns the records that this node has saved, or zero if there are none. The caller must
// not modify the result.
func (o *observer) saved() stored.Remembered {
	if text := o.memory.State().Remembered; text != o.savedText {
		kept, err := stored.Decode[stored.Remembered]("remembered", []byte(text))
		if err != nil {
			kept = stored.Remembered{}
		}
		o.savedText = text
		o.savedRecords = kept
	}
	return o.savedRecords
}

// hasSaved reports whether the given quorum is saved on this node's disk.
func (o *observer) hasSaved(recorded quorum.Config) bool {
	return o.saved().Quorum.Config.Equal(recorded)
}

// savedRevisions contains the revisions of a set of saved records.
type savedRevisions struct{ failover, quorum, history, initialize, config dcs.Revision }

// recordsToSave returns the records that are needed to rebuild the store. Election reports are
// omitted because they are only informational.
func (o *observer) recordsToSave(records Records) stored.Remembered {
	kept := stored.Remembered{
		SystemID: records.Initialize.Value, Term: records.Failover.Value.ID, TermNonce: records.Failover.Value.Nonce,
		Quorum: records.Quorum.Value, History: slices.Clone(records.History.Value),
	}
	kept.Quorum.Deposable = false // applies only to the current leader
	for i := range kept.History {
		kept.History[i].Report = nil
	}
	if config := records.Config.Value; config.Version > 0 {
		config.Pause = false // not saved, because the leader derives it from maintenance mode
		kept.Config = &config
	} else {
		kept.Config = o.saved().Config // the record was deleted or corrupted
	}
	return kept
}

// recordsToPublish returns this node's saved records while the store is stale, and nil
// otherwise. The system argument is the value of the `initialize` record.
func (o *observer) recordsToPublish(staleReason, system string) *stored.Remembered {
	local := o.memory.State()
	belongsToCluster := local.SystemID != "" && !local.Creating
	why := staleReason
	if why == "" && system == "" && belongsToCluster {
		why = "the store has no `initialize` record"
	}
	if why == "" || local.Remembered == "" {
		return nil
	}
	kept, err := stored.Decode[stored.Remembered]("remembered", []byte(local.Remembered))
	if err != nil {
		return nil // the status still reports that the store is stale
	}
	kept.Why = why
	kept.Maintenance = local.Maintenance
	kept.Committed = cmp.Or(o.served, local.Committed.Record())
	// The node may have seen a later term than the one in its saved records.
	if local.SeenTerm > kept.Term {
		kept.Term = local.SeenTerm
		kept.TermNonce = local.SeenTermNonce
	}
	return &kept
}

// diverged checks whether the local data has diverged from the cluster's history because someone
// promoted the server or started it as a primary manually. Such data may look newer than that of
// all other nodes, although it acknowledged none of the cluster's commits. diverged returns the
// timeline and the reason, or a nil error if the data has not diverged or the divergence is already
// known.
func (o *observer) diverged(v observation) (pg.Timeline, error) {
	local := o.memory.State()
	if v.fromCache || v.data != role.DataPresent {
		return 0, nil
	}
	if local.Creating || belowMinRecoveryPoint(local) { // the data is not complete yet
		return 0, nil
	}
	saved := o.saved()
	history := saved.History
	recorded := saved.Quorum.Config
	trusted := v.storeIsCurrent() && len(v.records.Errs) == 0 && v.records.History.Exists()
	if trusted {
		history = v.records.History.Value
		recorded = v.recorded()
	}
	timeline, why := promotedByHand(v.server, v.disk, history, o.cfg.Name, local)
	if why == "" && trusted {
		timeline = v.server.Timeline
		why = history.Unrecorded(v.server.Lineage)
	}
	if why == "" {
		return 0, nil
	}
	// An incarnation that is recorded has a vote, so it must be replaced even if this timeline is
	// known to have diverged.
	knownToDiverge := local.Strayed >= timeline
	if knownToDiverge && !o.isRecordedIn(recorded) {
		return 0, nil
	}
	return timeline, fmt.Errorf("local data has diverged from the cluster's history: %s", why)
}

// hasUnfinishedPromotion reports whether this node was about to promote its server in the last term
// that it has promised, and has not seen the result recorded.
func (o *observer) hasUnfinishedPromotion() bool {
	local := o.memory.State()
	term, led := o.saved().History.Find(local.Office.Term)
	return led && !promisedLaterTerm(local) && awaitsPromotion(term)
}

// awaitsPromotion reports whether a term starts a timeline whose switch point is not recorded yet.
func awaitsPromotion(term stored.Term) bool {
	startsTimeline := term.Parent != 0
	switchRecorded := term.SwitchAt != 0
	return startsTimeline && !switchRecorded
}

// promotedByHand checks whether the server is running as a primary, or was stopped as one, on a
// timeline on which this node was never the leader. It returns the timeline and an explanation,
// which is "" if that is not the case. The node's saved history is sufficient for this check,
// because the node saves its own terms before it promotes the server.
func promotedByHand(server pg.Status, disk pg.OnDisk, history stored.History, name string, local LocalState) (pg.Timeline, string) {
	stoppedAsPrimary := server.Ended() && !disk.Standby && disk.Timeline != 0
	switch {
	case len(history) == 0:
	case server.IsPrimary() && server.Timeline != 0 && !history.Led(name, server.Timeline):
		return server.Timeline, fmt.Sprintf("the server is a primary on timeline %d, on which this node was never the leader", server.Timeline)
	case stoppedAsPrimary && !history.Led(name, disk.Timeline) && !controlFileMayLag(disk, history, name, local):
		return disk.Timeline, fmt.Sprintf("the server stopped as a primary on timeline %d, on which this node was never the leader", disk.Timeline)
	}
	return 0, ""
}

// controlFileMayLag reports whether the control file may still show the timeline from before this
// node's own promotion. It does so until the first checkpoint has finished. If that were taken for
// a manual promotion, the quorum would lose this copy of the data.
func controlFileMayLag(disk pg.OnDisk, history stored.History, name string, local LocalState) bool {
	if local.Office.Term == 0 {
		return false
	}
	if !promisedLaterTerm(local) {
		return true // the server stopped during the term in which this node was about to promote it
	}
	// A primary also promises later terms while it keeps running, in order to resume its
	// leadership. Its data returns to an earlier timeline only after it has promised the term of
	// another primary.
	var promised stored.Term
	for _, term := range history {
		if term.ID <= local.Pledge {
			promised = term
		}
	}
	isOnOwnTimeline := promised.Primary == name && !awaitsPromotion(promised)
	return isOnOwnTimeline && !disk.Clean && disk.Timeline < promised.Timeline
}

// onLostBranch checks whether the local data may contain WAL from a timeline that is no longer in
// the history, and returns that timeline and the reason. This happens when a node started the
// timeline based on a stale store, and the records were then rebuilt without it. Another promotion
// has reused or will reuse the same timeline ID. The at argument is the data's timeline, or 0 if it
// is unknown.
func (o *observer) onLostBranch(records Records, at pg.Timeline) (pg.Timeline, error) {
	lost := o.savedHistory(records).Lost(records.History.Value)
	if lost == 0 || at != 0 && at < lost {
		return 0, nil
	}
	return lost, fmt.Errorf("local data may be on timeline %d, which is no longer in the cluster's history", lost)
}

// rememberCrash records on disk that the primary needs crash recovery, before anything starts the
// server.
func (o *observer) rememberCrash(recorded quorum.Config) error {
	local := o.memory.State()
	if belowMinRecoveryPoint(local) {
		return nil
	}
	// The primary may have raised k just before the crash, so the saved record is not enough.
	waited := recorded.K > 0 && recorded.Primary == o.self()
	crashed := local.Crashed
	if crashed == (pg.Position{}) {
		kept := o.saved()
		term, led := kept.History.Find(local.Office.Term)
		if !led {
			return nil
		}
		crashed.Timeline = term.Timeline
		waited = waited || kept.Quorum.K > 0
	}
	return o.memory.Update(func(s *LocalState) {
		s.Crashed = crashed
		// WAL that a standby still has may be damaged, so the vote is doubtful until the WAL has been
		// compared. Otherwise the damaged copy could win an election with its own vote. The agent's
		// own immediate shutdown is no exception: clients commit until the last moment, and without a
		// shutdown checkpoint, a damaged record looks like the end of the WAL.
		if waited {
			s.Doubt = cmp.Or(s.Doubt, "the node stopped as the primary without a clean shutdown, and its WAL has not been verified")
		}
	})
}

// needsCrashRecovery reports whether the server has stopped as a primary without a shutdown
// checkpoint.
func needsCrashRecovery(server pg.Status, disk pg.OnDisk) bool {
	stoppedAsPrimary := server.Ended() && disk.State != "" && !disk.Standby
	return stoppedAsPrimary && !disk.Clean
}
