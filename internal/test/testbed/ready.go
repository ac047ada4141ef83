package testbed

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/workload"
)

// CheckHealthy returns nil if the records describe a fully healthy cluster of n nodes in the given
// mode, or else an error that says what is missing. In a healthy cluster the leader accepts
// connections, all other nodes stream from it, and commits wait for as many standbys as the mode
// requires. The surplus nodes of a large zone are not quorum members.
func CheckHealthy(r stored.Cluster, n int, mode quorum.Mode) error {
	leader, err := ServingLeader(r)
	if err != nil {
		return err
	}
	voters, layout := n, clusterstate.Layout(r)
	for _, zone := range layout.Zones() {
		voters -= max(0, len(layout.In(zone))-layout.Limit(zone))
	}
	recorded, members, k := r.Quorum.Value, voters-1, voters/2 // k is half of the members, rounded up
	// This is the state in pg_stat_replication. Sync mode uses ANY too.
	state := "quorum"
	switch mode {
	case quorum.ModeSync:
		members, k = min(members, 1), min(members, 1)
	case quorum.ModeAsync:
		k, state = 0, "async"
	case quorum.ModeQuorum:
	}
	if recorded.Mode != mode || recorded.K != k || len(recorded.Members) != members {
		return fmt.Errorf("the recorded quorum is %s, want %d of %d members in mode %s", recorded.Config, k, members, mode)
	}
	for _, m := range recorded.Members {
		reported, _ := r.Member(m.Node)
		// A switchover relies on the leader's published view, which lags slightly.
		if sync := r.Status.Value.Nodes[m.Node].Sync; reported.Incarnation != m.Incarnation || sync != state {
			return fmt.Errorf("%s does not yet report %s as a streaming quorum member: %q; %s", leader, m.Node, sync, reported.Why)
		}
	}
	streaming := 0
	for _, h := range r.Members {
		switch {
		case h.Name == leader:
		case h.Value.State != "streaming":
			return fmt.Errorf("node %s is %s, %s; %s", h.Name, h.Value.Role, h.Value.State, h.Value.Why)
		default:
			streaming++
		}
	}
	if streaming != n-1 {
		return fmt.Errorf("%d nodes stream from %s, want %d", streaming, leader, n-1)
	}
	return nil
}

// ServingLeader returns the leader if it accepts connections, or else an error with the reason.
func ServingLeader(r stored.Cluster) (leader string, err error) {
	term, err := r.InOffice()
	if err != nil {
		return "", err
	}
	if reported := r.Status.Value; reported.Leader != term.Primary || reported.Term != term.ID || reported.Gate != "open" {
		return "", fmt.Errorf("%s, the leader of term %d, is not accepting connections yet: %s", term.Primary, term.ID, reported.Gate)
	}
	return term.Primary, nil
}

// Client returns a shared store client for observing the cluster. Kill closes it.
func (c *Cluster) Client(ctx context.Context) (dcs.Store, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.client == nil {
		client, err := c.cfg.Store.Open(ctx)
		if err != nil { // do not keep the result: it may be a typed nil
			return nil, err
		}
		c.client = client
	}
	return c.client, nil
}

// CloseClient closes the shared store client. The next call to Client opens a new one.
func (c *Cluster) CloseClient() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.client == nil {
		return nil
	}
	err := c.client.Close()
	c.client = nil
	return err
}

// Keys returns the store keys of the cluster's records.
func (c *Cluster) Keys() record.Keys { return c.keys }

// Records reads the cluster's records from the store.
func (c *Cluster) Records(ctx context.Context) (stored.Cluster, error) {
	store, err := c.Client(ctx)
	if err != nil {
		return stored.Cluster{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	return clusterstate.Read(ctx, store, c.keys)
}

// Goal describes the healthy cluster that AwaitHealthy waits for. The zero value requires only that
// the records show all nodes in quorum mode; see CheckHealthy.
type Goal struct {
	Mode   quorum.Mode
	Nodes  int    // the number of nodes, if not all of them run
	Leader string // the leader, if it matters
	// Sessions requires that the servers confirm the records to a client of Target.
	Sessions bool
	// Check is an additional condition. It is called only if all others hold.
	Check func(context.Context, stored.Cluster) error
	// Interval is the time between checks. The default is 50 ms.
	Interval time.Duration

	// These options end the wait with an error as soon as an agent has exited or a node is preserved.
	FailOnExit, FailOnPreserved bool
}

// AwaitHealthy waits until the cluster meets the goal, and returns the records. On timeout, the
// error describes what was missing.
func (c *Cluster) AwaitHealthy(ctx context.Context, goal Goal) (r stored.Cluster, err error) {
	goal.Mode = cmp.Or(goal.Mode, quorum.ModeQuorum)
	goal.Nodes = cmp.Or(goal.Nodes, len(c.nodes))
	target := c.Target()
	target.ConnectTimeout = time.Second // on a busy host, a restarted server gets many connections at once
	looker, err := workload.NewLooker(target)
	if err != nil {
		return r, err
	}
	defer looker.Close()
	err = Until(ctx, cmp.Or(goal.Interval, 50*time.Millisecond), "the cluster to be healthy", func(ctx context.Context) (err error) {
		for _, name := range c.cfg.Names {
			if goal.FailOnExit && !c.AgentRuns(name) {
				return FinalError{fmt.Errorf("the agent of %s exited: %s", name, c.LogTail(name))}
			}
		}
		if r, err = c.Records(ctx); err != nil {
			return err
		}
		if err := goal.checkRecords(r); err != nil {
			return err
		}
		if goal.Sessions {
			if err := c.checkSessions(ctx, looker, r); err != nil {
				return err
			}
		}
		if goal.Check == nil {
			return nil
		}
		return goal.Check(ctx, r)
	})
	return r, err
}

func (g Goal) checkRecords(r stored.Cluster) error {
	for _, member := range r.Members {
		if why := member.Value.Preserved; g.FailOnPreserved && why != "" {
			return FinalError{fmt.Errorf("%s is preserved: %s", member.Name, why)}
		}
	}
	if g.Leader != "" && r.Leader.Holder != g.Leader {
		return fmt.Errorf("the leader is %q, want %s", r.Leader.Holder, g.Leader)
	}
	return CheckHealthy(r, g.Nodes, g.Mode)
}

// checkSessions verifies that a client finds the primary and the synchronous standbys in the records.
func (c *Cluster) checkSessions(ctx context.Context, looker *workload.Looker, r stored.Cluster) error {
	leader, counted := r.Leader.Holder, len(r.Quorum.Value.Members)
	if r.Quorum.Value.Mode == quorum.ModeAsync {
		counted = 0
	}
	if err := c.createClientRole(ctx, leader); err != nil {
		return err
	}
	primary, err := workload.HealthyPrimary(looker.Look(ctx))
	switch {
	case err != nil:
		return err
	case primary.Node != leader:
		return fmt.Errorf("the leader is %s, but %s accepts writes", leader, primary.Node)
	case primary.Counted != counted:
		return fmt.Errorf("%s has %d synchronous standbys, want %d", leader, primary.Counted, counted)
	}
	return nil
}

// AwaitReady waits until both the records and the servers show a healthy cluster in the given mode.
// Clients can then connect with Target.
func (c *Cluster) AwaitReady(ctx context.Context, mode quorum.Mode) (stored.Cluster, error) {
	return c.AwaitHealthy(ctx, Goal{Mode: mode, Sessions: true})
}

// Launch starts every node and waits like AwaitReady. It fails early if an agent exits.
func (c *Cluster) Launch(ctx context.Context, mode quorum.Mode) (stored.Cluster, error) {
	if err := c.Start(); err != nil {
		return stored.Cluster{}, err
	}
	return c.AwaitHealthy(ctx, Goal{Mode: mode, Sessions: true, FailOnExit: true})
}

// AwaitLeader waits until a node other than the given ones is the leader and accepts connections.
func (c *Cluster) AwaitLeader(ctx context.Context, not ...string) (leader string, err error) {
	err = Until(ctx, 20*time.Millisecond, "another primary", func(ctx context.Context) error {
		r, err := c.Records(ctx)
		if err == nil {
			leader, err = ServingLeader(r)
		}
		if err == nil && slices.Contains(not, leader) {
			err = fmt.Errorf("%s is the leader", leader)
		}
		return err
	})
	return leader, err
}

// AwaitFastFailover waits until the primary has waived its lease. If it fails after that, the other
// nodes replace it without waiting for the lease to expire.
func (c *Cluster) AwaitFastFailover(ctx context.Context) error {
	return Until(ctx, 50*time.Millisecond, "fast failover to be available", c.checkFastFailover)
}

func (c *Cluster) checkFastFailover(ctx context.Context) error {
	r, err := c.Records(ctx)
	if err == nil && !r.Quorum.Value.Deposable {
		err = errors.New("the primary has not waived its lease")
	}
	return err
}

// Health returns the health that `pghad list` reports.
func (c *Cluster) Health(ctx context.Context) (clusterstate.Health, error) {
	var view struct {
		Health clusterstate.Health `json:"health"`
	}
	out, err := c.Command(ctx, "list", "-o", "json")
	if err == nil {
		err = json.Unmarshal([]byte(out), &view)
	}
	return view.Health, err
}

// CheckProtected returns nil if fast failover is available and `pghad list` reports no warning and,
// for a cluster with zones, that it survives the loss of one.
func (c *Cluster) CheckProtected(ctx context.Context) error {
	if err := c.checkFastFailover(ctx); err != nil {
		return err
	}
	health, err := c.Health(ctx)
	if err == nil && (!health.Healthy || len(health.Warnings) > 0 || len(c.cfg.Zones) > 0 && (health.SurvivesZone == nil || !*health.SurvivesZone)) {
		err = fmt.Errorf("the cluster is not fully protected: %v", health.Warnings)
	}
	return err
}

// createClientRole creates the role used by Target on the primary, unless it exists.
func (c *Cluster) createClientRole(ctx context.Context, primary string) error {
	if c.role.Load() {
		return nil
	}
	_, err := c.Query(ctx, primary, ClientRoleSQL(clientRole, c.password))
	var refused *pgconn.PgError
	if errors.As(err, &refused) && refused.Code == "42710" { // duplicate_object
		err = nil
	}
	c.role.Store(err == nil)
	return err
}

// launchTimeout limits the time for a test cluster to become healthy on a busy host.
const launchTimeout = 5 * time.Minute

// StartCluster starts a cluster in quorum mode for a test, waits until it is healthy, and kills it
// at cleanup. If the test fails, it prints the ends of the logs. By default it builds pghad,
// creates a temporary directory and starts an etcd.
func StartCluster(tb TB, cfg ClusterConfig) (c *Cluster, leader string) {
	tb.Helper()
	c = PrepareCluster(tb, cfg)
	ctx, cancel := context.WithTimeout(tb.Context(), launchTimeout)
	defer cancel()
	records, err := c.Launch(ctx, quorum.ModeQuorum)
	if err != nil {
		tb.Fatalf("start a cluster: %v", err)
	}
	return c, records.Leader.Holder
}

// PrepareCluster is like StartCluster, but does not start the nodes.
func PrepareCluster(tb TB, cfg ClusterConfig) (c *Cluster) {
	tb.Helper()
	if cfg.BinDir == "" {
		cfg.BinDir = NeedPostgres(tb)
	}
	if cfg.Store == nil {
		cfg.Store = StartStore(tb, StoreConfig{Net: cfg.Net})
	}
	if cfg.Dir == "" {
		cfg.Dir = Dir(tb)
	}
	var err error
	if cfg.Binary == "" {
		cfg.Binary, err = Build(tb.Context(), Dir(tb), "pghad")
	}
	if err == nil {
		c, err = NewCluster(cfg)
	}
	if err != nil {
		tb.Fatalf("prepare a cluster: %v", err)
	}
	tb.Cleanup(func() {
		for _, name := range c.Names() {
			if tb.Failed() {
				tb.Logf("=== %s\n%s", name, c.LogTail(name))
			}
		}
		if err := c.Kill(); err != nil {
			tb.Errorf("stop the cluster: %v", err)
		}
	})
	return c
}
