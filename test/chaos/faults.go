package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/hatest"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/testbed"
)

// need is a prerequisite of a fault family.
type need int

const (
	needNothing  need = iota
	needServers       // a store with separate servers
	needThree         // a store with several servers
	needNetwork       // links that can be cut
	needSlow          // links that can be delayed
	needDisks         // disks that can be filled
	needSeparate      // a store that is not embedded
	needCopies        // a mode that tolerates the loss of a copy
)

// undo reverts a fault. It is nil if there is nothing to revert.
type undo func(ctx context.Context) error

// fault is a fault family: one verb of the plan language, implemented for real processes.
type fault struct {
	needs need
	begin func(f *environment, ctx context.Context, args []string) (undo, error)
	// draw generates incidents of this family. It is nil if the family is never generated on its
	// own.
	draw func(d *draw) []hatest.Incident
}

// faults lists all families by verb.
var faults = map[string]fault{
	// Processes.
	"kill-server":   {begin: (*environment).killServer, draw: func(d *draw) []hatest.Incident { return d.one("kill-server", 0, d.leaderMostly()) }},
	"kill-process":  {begin: (*environment).killProcess, draw: func(d *draw) []hatest.Incident { return d.process("kill-process", 0) }},
	"freeze":        {begin: (*environment).freezeProcess, draw: func(d *draw) []hatest.Incident { return d.process("freeze", d.long()) }},
	"freeze-commit": {begin: (*environment).freezeCommit, draw: func(d *draw) []hatest.Incident { return d.one("freeze-commit", d.long(), "leader") }},
	"kill-agent":    {begin: (*environment).killAgent, draw: func(d *draw) []hatest.Incident { return d.one("kill-agent", d.span(), d.leaderMostly()) }},
	"pause-agent":   {begin: (*environment).pauseAgent, draw: func(d *draw) []hatest.Incident { return d.one("pause-agent", d.long(), d.leaderMostly()) }},
	"hang-agent":    {begin: (*environment).hangAgent, draw: func(d *draw) []hatest.Incident { return d.one("hang-agent", d.long(), d.leaderMostly()) }},
	"stop-agent":    {begin: (*environment).stopAgent, draw: func(d *draw) []hatest.Incident { return d.one("stop-agent", d.span(), d.leaderMostly(), "hand-over") }},
	"kill-guard":    {begin: (*environment).killGuard, draw: func(d *draw) []hatest.Incident { return d.one("kill-guard", 0, d.leaderMostly()) }},
	"pause-guard":   {begin: (*environment).pauseGuard, draw: func(d *draw) []hatest.Incident { return d.one("pause-guard", d.span(), d.leaderMostly()) }},
	"crash":         {begin: (*environment).crash, draw: func(d *draw) []hatest.Incident { return d.one("crash", d.long(), d.leaderMostly()) }},
	"pause-host":    {begin: (*environment).pauseHost, draw: func(d *draw) []hatest.Incident { return d.one("pause-host", d.long(), d.leaderMostly()) }},
	// The store.
	"dcs-kill-member":   {needs: needThree, begin: storeMember((*testbed.Server).Kill, false), draw: func(d *draw) []hatest.Incident { return d.one("dcs-kill-member", d.span()) }},
	"dcs-kill-leader":   {needs: needThree, begin: storeMember((*testbed.Server).Kill, true), draw: func(d *draw) []hatest.Incident { return d.one("dcs-kill-leader", d.span()) }},
	"dcs-freeze-member": {needs: needThree, begin: storeMember((*testbed.Server).Pause, false), draw: func(d *draw) []hatest.Incident { return d.one("dcs-freeze-member", d.span()) }},
	"dcs-freeze-leader": {needs: needThree, begin: storeMember((*testbed.Server).Pause, true), draw: func(d *draw) []hatest.Incident { return d.one("dcs-freeze-leader", d.span()) }},
	"dcs-down":          {needs: needServers, begin: wholeStore((*testbed.Server).Kill), draw: func(d *draw) []hatest.Incident { return d.one("dcs-down", d.long()) }},
	"dcs-stall":         {needs: needServers, begin: wholeStore((*testbed.Server).Pause), draw: func(d *draw) []hatest.Incident { return d.one("dcs-stall", d.long()) }},
	// The network.
	"isolate":     {needs: needNetwork, begin: (*environment).isolate, draw: func(d *draw) []hatest.Incident { return d.one("isolate", d.long(), d.leaderMostly()) }},
	"part":        {needs: needNetwork, begin: (*environment).part, draw: func(d *draw) []hatest.Incident { return d.one("part", d.long(), "leader", d.standby()) }},
	"cut":         {needs: needNetwork, begin: (*environment).oneWay, draw: (*draw).oneWay},
	"dcs-cut":     {needs: needNetwork, begin: (*environment).storeCut, draw: func(d *draw) []hatest.Incident { return d.one("dcs-cut", d.long(), d.leaderMostly()) }},
	"peers-cut":   {needs: needNetwork, begin: (*environment).peersCut, draw: (*draw).peersCut},
	"clients-cut": {needs: needNetwork, begin: (*environment).clientsCut, draw: func(d *draw) []hatest.Incident { return d.one("clients-cut", d.span(), "leader") }},
	"ring":        {needs: needNetwork, begin: (*environment).ring, draw: func(d *draw) []hatest.Incident { return d.one("ring", d.long()) }},
	"slow":        {needs: needSlow, begin: (*environment).slow, draw: func(d *draw) []hatest.Incident { return d.one("slow", d.long(), d.leaderMostly(), d.delay()) }},
	"dcs-slow":    {needs: needSlow, begin: (*environment).storeSlow, draw: func(d *draw) []hatest.Incident { return d.one("dcs-slow", d.long(), d.delay()) }},
	"dcs-reset":   {needs: needNetwork, begin: (*environment).storeReset, draw: func(d *draw) []hatest.Incident { return d.one("dcs-reset", 0, d.leaderMostly()) }},
	// Disks.
	"fill-disk": {needs: needDisks, begin: (*environment).fillDisk, draw: (*draw).fullDisk},
	"load":      {begin: (*environment).load},
	"lose-disk": {needs: needCopies, begin: loseDisk(true), draw: func(d *draw) []hatest.Incident { return d.one("lose-disk", d.span(), d.leaderMostly()) }},
	// Operator actions.
	"switchover":      {begin: (*environment).switchover, draw: func(d *draw) []hatest.Incident { return d.one("switchover", 0, d.pick("best", d.standby())) }},
	"maintenance-on":  {begin: (*environment).maintenance, draw: func(d *draw) []hatest.Incident { return d.one("maintenance-on", d.long()) }},
	"promote-by-hand": {needs: needCopies, begin: (*environment).promote, draw: func(d *draw) []hatest.Incident { return d.one("promote-by-hand", 0, d.standby()) }},
	"delete-lock":     {begin: (*environment).deleteLock, draw: func(d *draw) []hatest.Incident { return d.one("delete-lock", 0, "leadership") }},
	"cancel":          {begin: (*environment).cancelCommits, draw: func(d *draw) []hatest.Incident { return d.one("cancel", 0, "leader") }},
	"disconnect":      {begin: (*environment).disconnect, draw: func(d *draw) []hatest.Incident { return d.one("disconnect", 0, "leader") }},
	"namesake":        {needs: needSeparate, begin: (*environment).duplicateNode, draw: func(d *draw) []hatest.Incident { return d.one("namesake", d.long(), d.leaderMostly()) }},
	"lose-state":      {needs: needCopies, begin: loseDisk(false), draw: func(d *draw) []hatest.Incident { return d.one("lose-state", d.span(), d.leaderMostly()) }},
}

// families returns the sorted names of the families that can be generated.
func families() []string {
	drawn := maps.Clone(faults)
	maps.DeleteFunc(drawn, func(_ string, f fault) bool { return f.draw == nil })
	return slices.Sorted(maps.Keys(drawn))
}

// lacks returns the reason why a prerequisite is not met, or "" if it is.
func (f *environment) lacks(n need) string {
	several := len(f.store.Members()) > 1
	if n == needSlow {
		if _, err := os.Stat("/dev/net/tun"); err != nil {
			return "slow links require a TUN device: " + err.Error()
		}
		n = needNetwork
	}
	switch {
	case n == needServers && len(f.store.Members()) == 0:
		return "the embedded store has no separate servers"
	case n == needSeparate && f.store.Kind == storeEmbedded:
		return "a duplicate node is not supported with the embedded store"
	case n == needThree && !several:
		return "the store does not have several separate servers"
	case n == needNetwork && f.links == nil:
		return "all nodes are on loopback; cutting links requires root, iproute2 and nftables"
	case n == needCopies && f.mode == quorum.ModeAsync:
		return "in async mode, a destroyed copy may be the only one"
	case n == needDisks && f.disks == nil:
		return "mounting a size-limited disk requires root"
	}
	return ""
}

func (f *environment) killServer(_ context.Context, args []string) (undo, error) {
	return nil, f.signal(args[0], "postmaster", syscall.SIGKILL)
}

func (f *environment) killProcess(_ context.Context, args []string) (undo, error) {
	return nil, f.signal(args[0], args[1], syscall.SIGKILL)
}

func (f *environment) killGuard(_ context.Context, args []string) (undo, error) {
	return nil, f.signal(args[0], "guard", syscall.SIGKILL)
}

func (f *environment) signal(name, kind string, sig syscall.Signal) error {
	process, err := f.cluster.Process(name, kind)
	if err != nil {
		return err
	}
	return process.Signal(sig)
}

func (f *environment) freezeProcess(_ context.Context, args []string) (undo, error) {
	process, err := f.cluster.Process(args[0], args[1])
	if err != nil {
		return nil, err
	}
	return func(context.Context) error { return process.Signal(syscall.SIGCONT) }, process.Signal(syscall.SIGSTOP)
}

// committing is the SQL fragment that selects the sessions whose commit is waiting for standbys.
const committing = `FROM pg_stat_activity WHERE backend_type = 'client backend' AND wait_event = 'SyncRep'`

// duringCommit repeats an action until the action hits a commit that is waiting for standbys.
// Retries are needed because commits wait only briefly.
func duringCommit(try func() (met bool, err error)) error {
	for range 200 {
		if met, err := try(); met || err != nil {
			return err
		}
	}
	return errors.New("no commit is waiting for standbys")
}

// freezeCommit suspends a backend between its commit and its reply. It suspends random backends
// until one turns out to be waiting for standbys. This is reliable because a suspended backend's
// pg_stat_activity row does not change.
func (f *environment) freezeCommit(ctx context.Context, args []string) (undo, error) {
	var stopped testbed.Process
	err := duringCommit(func() (bool, error) {
		session, err := f.cluster.Query(ctx, args[0], `SELECT pid FROM pg_stat_activity WHERE query LIKE 'INSERT%' ORDER BY random() LIMIT 1`)
		if err != nil || len(session) == 0 {
			return false, err
		}
		if stopped, err = f.cluster.Backend(args[0], session[0]); err != nil {
			return false, nil //nolint:nilerr // the backend has exited
		}
		if err := stopped.Signal(syscall.SIGSTOP); err != nil {
			return false, err
		}
		found, err := f.cluster.Query(ctx, args[0], `SELECT pid `+committing+` AND pid = `+session[0])
		if len(found) > 0 {
			return true, nil
		}
		return false, errors.Join(err, stopped.Signal(syscall.SIGCONT))
	})
	if err != nil {
		return nil, err // no backend is left suspended
	}
	return func(context.Context) error { return stopped.Signal(syscall.SIGCONT) }, nil
}

func (f *environment) pauseGuard(ctx context.Context, args []string) (undo, error) {
	return f.freezeProcess(ctx, []string{args[0], "guard"})
}

func (f *environment) killAgent(_ context.Context, args []string) (undo, error) {
	return f.down(args[0], f.cluster.KillAgent)
}

func (f *environment) stopAgent(ctx context.Context, args []string) (undo, error) {
	return f.down(args[0], func(name string) error {
		ctx, cancel := context.WithTimeout(ctx, time.Minute) // allow time for the handover
		defer cancel()
		return f.cluster.StopAgent(ctx, name)
	})
}

func (f *environment) crash(_ context.Context, args []string) (undo, error) {
	if _, err := f.cluster.Process(args[0], "postmaster"); err != nil && !f.cluster.AgentRuns(args[0]) {
		return nil, err // the node is already down
	}
	return f.down(args[0], f.cluster.KillNode)
}

// down stops a node with the given function and keeps its agent down until the fault is reverted.
func (f *environment) down(name string, how func(string) error) (undo, error) {
	f.hold(name)
	if err := how(name); err != nil {
		return nil, errors.Join(err, f.release(name))
	}
	return func(context.Context) error { return f.release(name) }, nil
}

func (f *environment) pauseAgent(_ context.Context, args []string) (undo, error) {
	return f.resumeIfRunning(args[0], f.cluster.ThawAgent), f.cluster.FreezeAgent(args[0])
}

func (f *environment) pauseHost(_ context.Context, args []string) (undo, error) {
	return func(context.Context) error { return f.cluster.ThawNode(args[0]) }, f.cluster.FreezeNode(args[0])
}

func (f *environment) hangAgent(ctx context.Context, args []string) (undo, error) {
	ctx, cancel := context.WithTimeout(ctx, f.timing)
	defer cancel()
	return f.resumeIfRunning(args[0], f.cluster.WakeAgent), f.cluster.HangAgent(ctx, args[0])
}

// resumeIfRunning returns an undo that resumes a node, unless another fault has killed its agent.
func (f *environment) resumeIfRunning(name string, resume func(string) error) undo {
	return func(context.Context) error {
		if !f.cluster.AgentRuns(name) {
			return nil
		}
		return resume(name)
	}
}

// storeMember returns a fault that applies the do function to the store's leader if leads is true,
// and otherwise to one of its followers.
func storeMember(do func(*testbed.Server) error, leads bool) func(*environment, context.Context, []string) (undo, error) {
	return func(f *environment, ctx context.Context, _ []string) (undo, error) {
		ctx, cancel := context.WithTimeout(ctx, f.timing)
		defer cancel()
		m, others, err := f.store.Leader(ctx)
		if err != nil {
			return nil, err
		}
		if !leads {
			m = others[0] // needThree guarantees a follower
		}
		return func(ctx context.Context) error {
			_ = m.Resume() // fails for a killed server, which Start handles
			return m.Start(ctx)
		}, do(m)
	}
}

func wholeStore(do func(*testbed.Server) error) func(*environment, context.Context, []string) (undo, error) {
	return func(f *environment, _ context.Context, _ []string) (undo, error) {
		return f.store.Revive, f.store.Each(do)
	}
}

func (f *environment) fillDisk(_ context.Context, args []string) (undo, error) {
	return func(context.Context) error { return f.empty(args[0]) }, f.fill(args[0])
}

// load makes a server write the given number of bytes of WAL, independently of the clients.
func (f *environment) load(ctx context.Context, args []string) (undo, error) {
	const piece = 1 << 20
	size, err := strconv.Atoi(args[1])
	if err != nil {
		return nil, fmt.Errorf("load: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, f.timing)
	defer cancel()
	for ; size > 0 && err == nil; size -= piece {
		_, err = f.cluster.Query(ctx, args[0], fmt.Sprintf(`SET synchronous_commit = local; SELECT pg_logical_emit_message(true, 'load', repeat('x', %d))`, min(size, piece)))
	}
	if len(f.disks) > 0 && err != nil {
		return nil, nil //nolint:nilnil // running out of disk space is the intended effect
	}
	return nil, err
}

// replaced reports whether the node of a recorded quorum member now has a different incarnation,
// for example after a manual promotion. The copy of the data that the quorum record refers to is
// then lost too.
func replaced(records stored.Cluster, m quorum.Member) bool {
	published, ok := records.Member(m.Node)
	return ok && published.Incarnation != "" && published.Incarnation != m.Incarnation
}

// destroy records that a node's copy of the data is about to be destroyed. It returns an error if
// more copies would be lost at a time than pghad guarantees to tolerate, which is the number of
// standbys that acknowledge each commit.
func (f *environment) destroy(ctx context.Context, name string) error {
	records, err := f.records(ctx)
	if err != nil {
		return err
	}
	recorded := records.Quorum.Value
	f.mu.Lock()
	defer f.mu.Unlock()
	lost := slices.DeleteFunc(recorded.D(), func(m quorum.Member) bool { return !f.destroyed[m] && !replaced(records, m) })
	if len(lost) >= recorded.K {
		return fmt.Errorf("commits have %d copies and %v are already destroyed; another loss would exceed the guarantee", recorded.K+1, lost)
	}
	for _, m := range recorded.D() {
		if m.Node == name {
			f.destroyed[m] = true
		}
	}
	return nil
}

// loseDisk returns a fault that kills a node and deletes its agent's state. If the data argument is
// true, the fault also deletes the data directory.
func loseDisk(data bool) func(*environment, context.Context, []string) (undo, error) {
	return func(f *environment, ctx context.Context, args []string) (undo, error) {
		if err := f.destroy(ctx, args[0]); err != nil {
			return nil, err
		}
		if !data {
			f.mu.Lock()
			f.stateless = append(f.stateless, args[0])
			f.mu.Unlock()
		}
		return f.down(args[0], func(name string) error {
			return errors.Join(f.cluster.KillNode(name), f.cluster.LoseDisk(name, data))
		})
	}
}

func (f *environment) switchover(ctx context.Context, args []string) (undo, error) {
	command := []string{"--yes"}
	if args[0] != "best" {
		command = append(command, "--to", args[0])
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	_, err := f.cluster.Command(ctx, "switchover", command...)
	return nil, err
}

func (f *environment) maintenance(ctx context.Context, _ []string) (undo, error) {
	_, err := f.cluster.Command(ctx, "maintenance", "enable")
	return func(ctx context.Context) error {
		_, err := f.cluster.Command(ctx, "maintenance", "disable")
		return err
	}, err
}

// promote promotes a standby without telling its agent, as pg_ctl would. The agent then abandons
// that incarnation.
func (f *environment) promote(ctx context.Context, args []string) (undo, error) {
	standby, err := f.cluster.Query(ctx, args[0], `SELECT pg_is_in_recovery()`)
	if err != nil {
		return nil, err // nothing was destroyed
	}
	if !slices.Equal(standby, []string{"t"}) {
		return nil, fmt.Errorf("%s is not a standby", args[0])
	}
	if err := f.destroy(ctx, args[0]); err != nil {
		return nil, err
	}
	_, err = f.cluster.Query(ctx, args[0], `SELECT pg_promote(false)`)
	return nil, err
}

// duplicateNode starts a second agent with a node's name.
func (f *environment) duplicateNode(_ context.Context, args []string) (undo, error) {
	stop, err := f.cluster.StartDuplicate(args[0])
	if err != nil {
		return nil, err
	}
	return func(context.Context) error { return stop() }, nil
}

// cancelCommits cancels waiting commits, so that PostgreSQL reports success for commits that may
// exist on only one node.
func (f *environment) cancelCommits(ctx context.Context, args []string) (undo, error) {
	return nil, duringCommit(func() (bool, error) {
		canceled, err := f.cluster.Query(ctx, args[0], `SELECT pg_cancel_backend(pid) `+committing)
		return len(canceled) > 0, err
	})
}

func (f *environment) disconnect(ctx context.Context, args []string) (undo, error) {
	return nil, f.cluster.EndSessions(ctx, args[0])
}

// lockKeys maps the lock names of the plan language to the store keys that an operator can delete.
var lockKeys = map[string]func(record.Keys) string{
	"leadership": record.Keys.Leader, "manager": record.Keys.EpochManager, "switchover": record.Keys.SwitchoverLock,
}

func (f *environment) deleteLock(ctx context.Context, args []string) (undo, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	store, err := f.cluster.Client(ctx)
	if err != nil {
		return nil, err
	}
	key := lockKeys[args[0]](f.cluster.Keys())
	held, err := store.List(ctx, f.cluster.Keys().Prefix())
	at := slices.IndexFunc(held, func(kv dcs.KV) bool { return kv.Key == key })
	if err == nil && at < 0 {
		err = errors.New("the lock is not held")
	}
	if err == nil {
		_, err = store.Commit(ctx, dcs.Txn{If: []dcs.Guard{dcs.Held(key, held[at].Created)}, Then: []dcs.Op{{Key: key, Delete: true}}})
	}
	if err != nil {
		return nil, fmt.Errorf("delete a lock: %w", err)
	}
	return nil, nil //nolint:nilnil // nothing to revert
}
