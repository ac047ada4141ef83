package embedded

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/timectx"
)

// A member whose database reaches its quota raises the alarm NOSPACE. The whole store then refuses
// writes until someone clears the alarm, even if its cause is long gone.
//
// Only the etcd leader frees space, so that the members take turns. A lock cannot serve that
// purpose, because a full store grants none.

const (
	// spaceCheckInterval is the interval between checks of the local size and the alarms. A check
	// only reads memory.
	spaceCheckInterval = 5 * time.Second
	// maxReclaimPause limits the backoff while the database stays large.
	maxReclaimPause = 2 * time.Minute
	// shrinkTimeout limits the compaction and defragmentation of one member.
	shrinkTimeout = 5 * time.Minute
)

// quota is the size limit of a member's database. It is etcd's default, except in tests.
var quota int64 = 2 << 30

var (
	errStillFull   = errors.New("the current keys fill the database; delete those that do not belong to the cluster")
	errNotLeader   = errors.New("this member no longer leads etcd")
	errNotComplete = errors.New("a member is not responding")
)

// spaceKeeper is the part of etcd that a reclaimer uses.
type spaceKeeper interface {
	leads() bool
	// usage returns the size and the revision of the local database, and whether the alarm is raised.
	usage() (size, revision int64, full bool)
	members(ctx context.Context) ([]Info, error)
	// compact discards the history before a revision, and waits until the member has done so.
	compact(ctx context.Context, m Info, revision int64) error
	sizes(ctx context.Context, m Info) (total, inUse int64, err error)
	defragment(ctx context.Context, m Info) error
	disarm(ctx context.Context) error
}

// reclaimer keeps the members' databases below their quota.
type reclaimer struct {
	store  spaceKeeper
	logger *slog.Logger

	led      bool // the member was the leader at the previous check
	pause    time.Duration
	retryAt  time.Time
	futileAt int64 // the revision at which a complete attempt left the database full
}

// reclaimSpace frees space in the store whenever that is needed, until ctx is done.
func reclaimSpace(ctx context.Context, cfg *config.Config, server *etcdserver.EtcdServer, logger *slog.Logger) {
	r := reclaimer{store: localEtcd{cfg, server}, logger: logger}
	for timectx.AwaitTick(ctx, spaceCheckInterval) == nil {
		r.check(ctx, time.Now)
	}
}

// check makes an attempt to free space if one is due.
func (r *reclaimer) check(ctx context.Context, now func() time.Time) {
	ledBefore := r.led
	r.led = r.store.leads()
	if !r.led || !ledBefore {
		return // A new leader first gives its predecessor's last request time to finish.
	}
	size, revision, full := r.store.usage()
	if !full && size < quota/2 {
		r.pause = 0
		r.retryAt = time.Time{}
		return
	}
	// Defragmenting a full database blocks each member for a long time. It cannot succeed until
	// something has been deleted, which changes the revision.
	if revision == r.futileAt || now().Before(r.retryAt) {
		return
	}
	err := r.reclaim(ctx, revision, full)
	if errors.Is(err, errStillFull) {
		r.futileAt = revision
	}
	r.pause = min(max(2*r.pause, spaceCheckInterval), maxReclaimPause)
	r.retryAt = now().Add(r.pause)
	switch {
	case ctx.Err() != nil:
	case err != nil:
		r.logger.WarnContext(ctx, "could not free space in the embedded etcd", "refuses_writes", full, "error", err)
	case full:
		r.logger.InfoContext(ctx, "cleared the alarm NOSPACE; the embedded etcd accepts writes again")
	}
}

// reclaim shrinks the members one at a time, and then clears the alarm if it is raised.
func (r *reclaimer) reclaim(ctx context.Context, revision int64, full bool) error {
	members, err := r.store.members(ctx)
	if err != nil {
		return err
	}
	// A working store might lose its majority while another member is busy. A full store has nothing
	// to lose, and is needed most when a host is down.
	if !full && !allRespond(members) {
		return errNotComplete
	}
	var largest int64
	for _, m := range shrinkOrder(members) {
		size, err := r.shrink(ctx, m, revision, full)
		if err != nil { // The member may still be busy, so the next one must not start.
			return fmt.Errorf("member %s: %w", m.Name(), err)
		}
		largest = max(largest, size)
	}
	switch {
	case !full:
		return nil
	case nearlyFull(largest): // The next writes would raise the alarm again.
		return errStillFull
	}
	return r.store.disarm(ctx)
}

func nearlyFull(size int64) bool { return size >= quota/10*9 }

// shrinkOrder returns the members that can be shrunk. The leader comes last, because a busy leader
// delays the requests to all members. A learner refuses maintenance requests.
func shrinkOrder(members []Info) []Info {
	var followers, leader []Info
	for _, m := range members {
		switch m.State {
		case stateMember:
			followers = append(followers, m)
		case stateLeader:
			leader = append(leader, m)
		}
	}
	return slices.Concat(followers, leader)
}

// shrink compacts and defragments one member as far as necessary, and returns its size afterward.
func (r *reclaimer) shrink(ctx context.Context, m Info, revision int64, full bool) (int64, error) {
	if m.Size < quota/2 {
		return m.Size, nil
	}
	ctx, cancel := context.WithTimeout(ctx, shrinkTimeout)
	defer cancel()
	if err := r.store.compact(ctx, m, revision); err != nil {
		return 0, fmt.Errorf("could not compact: %w", err)
	}
	before, inUse, err := r.store.sizes(ctx, m)
	if err != nil {
		return 0, fmt.Errorf("could not read the size: %w", err)
	}
	// A member answers no requests while it copies the pages in use. Leases must not expire because
	// of that while the store still works.
	if isQuick := inUse < quota/50; !full && !isQuick {
		return before, nil
	}
	if !r.store.leads() {
		return 0, errNotLeader
	}
	if err := r.store.defragment(ctx, m); err != nil {
		return 0, fmt.Errorf("could not defragment: %w", err)
	}
	after, _, err := r.store.sizes(ctx, m)
	if err != nil {
		return 0, fmt.Errorf("could not read the size: %w", err)
	}
	r.logger.InfoContext(ctx, "defragmented a member of the embedded etcd", "member", m.Name(), "bytes_before", before, "bytes_after", after)
	return after, nil
}

// localEtcd implements spaceKeeper with this process's member.
type localEtcd struct {
	cfg    *config.Config
	server *etcdserver.EtcdServer
}

func (e localEtcd) leads() bool { return e.server.Leader() == e.server.MemberID() }

func (e localEtcd) usage() (size, revision int64, full bool) {
	return e.server.Backend().Size(), e.server.KV().Rev(), len(e.spaceAlarms()) > 0
}

// spaceAlarms omits the alarm CORRUPT, which only an operator may clear.
func (e localEtcd) spaceAlarms() []*pb.AlarmMember {
	return slices.DeleteFunc(e.server.Alarms(), func(a *pb.AlarmMember) bool {
		return a.GetAlarm() != pb.AlarmType_NOSPACE
	})
}

func (e localEtcd) members(ctx context.Context) ([]Info, error) { return Members(ctx, e.cfg) }

func (e localEtcd) compact(ctx context.Context, m Info, revision int64) error {
	return e.withClient(m, func(client *clientv3.Client) error {
		// The first request starts the compaction on all members. The later ones fail with
		// ErrCompacted, but only after their member has finished it.
		_, err := client.Compact(ctx, revision, clientv3.WithCompactPhysical())
		if errors.Is(err, rpctypes.ErrCompacted) {
			return nil
		}
		return err
	})
}

func (e localEtcd) sizes(ctx context.Context, m Info) (total, inUse int64, err error) {
	var status *pb.StatusResponse
	err = e.withClient(m, func(client *clientv3.Client) (err error) {
		status, err = statusOf(ctx, client, m.clientURL, shrinkTimeout)
		return err
	})
	return status.GetDbSize(), status.GetDbSizeInUse(), err
}

func (e localEtcd) defragment(ctx context.Context, m Info) error {
	return e.withClient(m, func(client *clientv3.Client) error {
		_, err := client.Defragment(ctx, m.clientURL)
		return err
	})
}

func (e localEtcd) disarm(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	for _, alarm := range e.spaceAlarms() {
		request := &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, MemberID: alarm.GetMemberID(), Alarm: alarm.GetAlarm()}
		if _, err := e.server.Alarm(ctx, request); err != nil {
			return fmt.Errorf("could not clear the alarm NOSPACE: %w", err)
		}
	}
	return nil
}

// withClient calls use with a client that is connected only to one member.
func (e localEtcd) withClient(m Info, use func(*clientv3.Client) error) error {
	client, err := connect(e.cfg, []string{m.clientURL})
	if err != nil {
		return err
	}
	defer client.Close() //nolint:errcheck // the result is already known
	return use(client)
}
