package hatest_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/hatest"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/pgmodel"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
)

// site is one of two clusters, either of which can be a standby cluster of the other.
type site struct {
	name  string
	hosts []string
}

var (
	near = site{"near", []string{"a", "b", "c"}}
	far  = site{"far", []string{"d", "e", "f"}} // initially the standby cluster
)

// sitesOf returns a host's own site and the other site.
func sitesOf(host string) (own, other site) {
	if slices.Contains(near.hosts, host) {
		return near, far
	}
	return far, near
}

func (s site) keys(t *testing.T) record.Keys {
	t.Helper()
	keys, err := record.NewKeys("service", s.name)
	require.NoError(t, err)
	return keys
}

// siteAgent runs an ha.Node in the host's site.
func siteAgent(ctx context.Context, env hatest.Env) error {
	own, other := sitesOf(env.Name)
	node, err := ha.NewNode(ha.NodeConfig{
		Cluster: own.name, Name: env.Name, Store: env.Store, Postgres: env.Postgres, Disk: env.Disk, Host: env.Address, Port: env.Port, Place: env.Address,
		Bootstrap: env.Name == own.hosts[0], Standby: own.name == far.name, Version: "simulated", API: env.API,
		Clock: env.Clock, Wall: env.Wall, Rand: env.Rand, Logger: env.Logger, Effects: env.Effects,
	})
	if err != nil {
		return err
	}
	settings := ha.Settings{Slots: []pg.Slot{{Name: other.name}}}
	for _, host := range other.hosts {
		settings.Source = append(settings.Source, pg.Upstream{Host: host, Port: env.Port, Slot: own.name})
	}
	if err := node.Reconfigure(settings); err != nil {
		return err
	}
	return node.Run(ctx)
}

// sites is a world that contains both clusters.
type sites struct {
	*hatest.World

	t    *testing.T
	rand *rand.Rand
	rows int
}

// primary returns the node of a site that accepts writes, or "".
func (s *sites) primary(of site) string {
	for _, host := range of.hosts {
		if server := s.Cluster().Server(host); server.Role == pg.RolePrimary && server.GateOpen {
			return host
		}
	}
	return ""
}

// standbyLeader returns the node of a site that streams from the other site, or "".
func (s *sites) standbyLeader(of site) string {
	for _, host := range of.hosts {
		if from := s.Cluster().Server(host).Receiver; from != "" && !slices.Contains(of.hosts, from) {
			return host
		}
	}
	return ""
}

// write starts a commit on the primary of a site.
func (s *sites) write(to site) {
	session, err := s.Cluster().Connect("client", s.primary(to))
	if err != nil {
		return
	}
	s.rows++
	if session.Begin() == nil && session.Insert(fmt.Sprintf("row %d", s.rows)) == nil {
		_, _ = session.Commit() // failures are expected during faults
	}
}

// operate starts an operator command on a site without waiting for its result.
func (s *sites) operate(on site, command func(context.Context, *admin.Operator) error) {
	keys := on.keys(s.t)
	s.Operate(func(ctx context.Context, env hatest.Env) error {
		o, err := admin.NewOperator(admin.OperatorConfig{Store: env.Store, Keys: keys, Clock: env.Clock, Wall: env.Wall, Rand: env.Rand, Logger: env.Logger})
		if err != nil {
			return err
		}
		return command(ctx, o)
	})
}

// crash simulates a power failure of a host.
func (s *sites) crash(host string) {
	if host != "" {
		s.KillAgent(host)
		_ = s.Cluster().CrashNode(host) // the host may already be down
	}
}

// disturb injects a random fault or switchover and returns a function that heals it.
func (s *sites) disturb() (heal func()) {
	leader, primary := s.standbyLeader(far), s.primary(near)
	switchover := func(ctx context.Context, o *admin.Operator) error {
		_, err := o.ScheduleSwitchover(ctx, admin.SwitchoverRequest{})
		return err
	}
	switch s.rand.IntN(6) {
	case 0:
		s.crash(primary)
	case 1:
		s.crash(leader)
	case 2:
		for _, host := range far.hosts {
			s.crash(host)
		}
	case 3:
		s.operate(near, switchover)
	case 4:
		s.operate(far, switchover)
	case 5:
		if leader != "" && primary != "" {
			s.Cut(leader, primary)
			return func() { s.Heal(leader, primary) }
		}
	}
	return func() {}
}

// awaitFollowing waits until all nodes of the standby site have caught up with the source's
// primary. The standby leader must stream from that primary, and the other nodes from the standby
// leader. No server of the standby site may be promoted in the meantime.
func (s *sites) awaitFollowing(standby, source site) {
	s.t.Helper()
	follows := func() bool {
		leader, primary := s.standbyLeader(standby), s.primary(source)
		if leader == "" || primary == "" {
			return false
		}
		held := s.Cluster().Server(primary).Held
		return !slices.ContainsFunc(standby.hosts, func(host string) bool {
			server, from := s.Cluster().Server(host), leader
			if host == leader {
				from = primary
			}
			return server.Receiver != from || server.Held != held
		})
	}
	require.True(s.t, s.RunUntil(10*time.Minute, func() bool {
		s.requireStandby(standby)
		return follows()
	}), "%s does not follow %s", standby.name, source.name)
	for _, row := range s.Cluster().Ledger() {
		there := s.Cluster().Contains(s.primary(source), row)
		for _, host := range standby.hosts {
			require.Equal(s.t, there, s.Cluster().Contains(host, row), "%s on %s", row.ID, host)
		}
	}
}

// records returns the current records of a site.
func (s *sites) records(of site) stored.Cluster {
	now, err := ha.ReadRecords(context.Background(), s.Store(), of.keys(s.t))
	require.NoError(s.t, err)
	return now
}

func (s *sites) requireStandby(of site) {
	for _, host := range of.hosts {
		require.NotEqual(s.t, pg.RolePrimary, s.Cluster().Server(host).Role, "%s was promoted", host)
	}
}

// swapRoles follows the documented procedure to swap the primary and standby clusters, during
// faults and writes. It verifies that no acknowledged commit is lost.
func (s *sites) swapRoles(from, to site) {
	s.t.Helper()
	for try := 0; !s.records(from).Follows(); try++ {
		require.Less(s.t, try, 60, "%s did not become a standby cluster", from.name)
		heal := func() {}
		if try < 10 {
			heal = s.lag(from, to)
		}
		s.write(from)
		s.operate(from, func(ctx context.Context, o *admin.Operator) error {
			return o.DemoteCluster(ctx, admin.DemotionRequest{By: "test"})
		})
		for range 5 {
			s.write(from)
			s.RunFor(time.Duration(s.rand.IntN(4)) * time.Second)
		}
		heal()
		s.Start()
	}
	s.promote(to)
	for _, row := range s.Cluster().Ledger() {
		if row.Outcome == pgmodel.Acked {
			require.True(s.t, s.Cluster().Contains(s.primary(to), row), "acknowledged commit %s was lost", row.ID)
		}
	}
	s.awaitFollowing(from, to)
}

// promote promotes a standby cluster.
func (s *sites) promote(of site) {
	s.t.Helper()
	for try := 0; s.records(of).Follows(); try++ {
		require.Less(s.t, try, 60, "%s was not promoted", of.name)
		s.operate(of, func(ctx context.Context, o *admin.Operator) error {
			return o.PromoteCluster(ctx, admin.PromotionRequest{By: "test"})
		})
		s.RunFor(5 * time.Second)
	}
	require.True(s.t, s.RunUntil(5*time.Minute, func() bool { return s.primary(of) != "" }), "%s has no primary", of.name)
}

// lag randomly keeps the standby cluster from receiving WAL. It returns a function that heals any
// link that it cut.
func (s *sites) lag(from, to site) (heal func()) {
	leader, primary := s.standbyLeader(to), s.primary(from)
	if leader == "" || primary == "" {
		return func() {}
	}
	switch s.rand.IntN(4) {
	case 0:
		s.Cut(leader, primary)
		return func() { s.Heal(leader, primary) }
	case 1:
		s.crash(leader)
	case 2:
		for _, host := range to.hosts {
			s.crash(host)
		}
	}
	return func() {}
}

// TestStandbyCluster verifies that a standby cluster follows its source through random faults on
// both sides without promoting a server. It then swaps the sites twice. Finally it promotes the
// standby cluster while the source still accepts writes, and verifies that the diverged source can
// become a standby cluster.
func TestStandbyCluster(t *testing.T) {
	t.Parallel()
	prove.SkipIfShort(t)
	for seed := *first; seed < *first+uint64(*seeds); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			cfg := hatest.Config{Seed: seed, Hosts: slices.Concat(near.hosts, far.hosts), Postgres: &pgmodel.Config{SegmentSize: 1 << 14, WALKeep: 1}, Agent: siteAgent}
			hatest.Run(t, cfg, func(w *hatest.World) {
				s := &sites{World: w, t: t, rand: rand.New(rand.NewPCG(seed, 0))}
				w.Start()
				s.awaitFollowing(far, near)
				for range 8 {
					heal := s.disturb()
					for range 5 {
						s.write(near)
						s.RunUntil(time.Duration(s.rand.IntN(8))*time.Second, func() bool { s.requireStandby(far); return false })
					}
					heal()
					w.Start()
					s.awaitFollowing(far, near)
					require.True(t, w.RunUntil(time.Minute, func() bool { return !s.records(far).SwitchoverState.Value.Open() }))
				}

				s.swapRoles(near, far)
				s.swapRoles(far, near)

				s.promote(far)
				require.True(t, w.RunUntil(5*time.Minute, func() bool { return s.primary(near) != "" }))
				for range 5 {
					s.write(near)
					s.write(far)
					w.RunFor(time.Second)
				}
				require.True(t, w.RunUntil(5*time.Minute, func() bool {
					s.operate(near, func(ctx context.Context, o *admin.Operator) error {
						return o.DemoteCluster(ctx, admin.DemotionRequest{By: "test"})
					})
					w.RunFor(10 * time.Second)
					return s.records(near).Follows()
				}))
				s.awaitFollowing(near, far)
				require.True(t, slices.ContainsFunc(w.Cluster().Ledger(), func(row pgmodel.Commit) bool { return !w.Cluster().Contains(s.primary(far), row) }),
					"the sites did not diverge")
			})
		})
	}
}

// TestPromotionWithoutTheStandbyLeader swaps two sites while only the standby leader has the last
// commits, and then crashes that node. The promotion must wait for the node unless the operator
// allows data loss, whether or not the node's session has expired yet.
func TestPromotionWithoutTheStandbyLeader(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	for _, down := range []time.Duration{0, time.Minute} {
		for _, allow := range []bool{false, true} {
			t.Run(fmt.Sprintf("down %s, allow %t", down, allow), func(t *testing.T) {
				t.Parallel()
				cfg := hatest.Config{Seed: 1, Hosts: slices.Concat(near.hosts, far.hosts), Postgres: &pgmodel.Config{}, Agent: siteAgent}
				hatest.Run(t, cfg, func(w *hatest.World) {
					s := &sites{World: w, t: t}
					s.promoteWithoutLeader(down, allow)
				})
			})
		}
	}
}

func (s *sites) promoteWithoutLeader(down time.Duration, allow bool) {
	s.Start()
	s.awaitFollowing(far, near)
	s.RunFor(30 * time.Second)
	leader := s.standbyLeader(far)
	replicas := slices.DeleteFunc(slices.Clone(far.hosts), func(host string) bool { return host == leader })
	require.Equal(s.t, replicas, s.records(far).Status.Value.Downstream)
	for _, replica := range replicas {
		for _, host := range append([]string{leader}, near.hosts...) {
			s.Cut(host, replica)
			s.Cut(replica, host)
		}
	}
	s.write(near)
	s.RunFor(time.Second)
	s.operate(near, func(ctx context.Context, o *admin.Operator) error {
		return o.DemoteCluster(ctx, admin.DemotionRequest{By: "test"})
	})
	require.True(s.t, s.RunUntil(time.Minute, func() bool { return s.records(near).Follows() }))
	require.GreaterOrEqual(s.t, s.records(far).Status.Value.Peak.Position.LSN, s.records(near).Quorum.Value.Standby.End.LSN,
		"the standby cluster must have recorded the position that only one of its nodes has")
	s.crash(leader)
	s.RunFor(down)

	promote := func(allow bool) (err error) {
		req := admin.PromotionRequest{By: "test", AllowDataLoss: allow}
		s.operate(far, func(ctx context.Context, o *admin.Operator) error {
			if err = o.PromoteCluster(ctx, req); err == nil {
				_, err = o.AwaitPromotion(ctx, req, time.Minute, nil)
			}
			return nil
		})
		s.RunFor(2 * time.Minute)
		return err
	}
	require.ErrorIs(s.t, promote(false), admin.ErrRefused)
	require.Empty(s.t, s.primary(far))
	if !allow {
		for _, replica := range replicas {
			s.Heal(leader, replica)
			s.Heal(replica, leader)
		}
		s.Start()
		s.RunFor(time.Minute)
	}
	require.NoError(s.t, promote(allow))
	require.NotEmpty(s.t, s.primary(far))
	require.Equal(s.t, !allow, s.Cluster().Contains(s.primary(far), s.Cluster().Ledger()[0]), "the last commit survives")
	reported := slices.ContainsFunc(s.records(far).History.Value, func(term stored.Term) bool { return term.Loss != nil && term.Loss.Of.Node == leader })
	require.Equal(s.t, allow, reported, "the history reports a loss")
}
