package etcd_test

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/dcstest"
	"github.com/pghad/pghad/dcs/etcd"
	"github.com/pghad/pghad/internal/test/lockertest"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// cluster is a set of real etcd servers. Each client connects through its own proxies, which can
// inject faults.
type cluster struct {
	servers *testbed.EtcdCluster

	mu      sync.Mutex
	proxies map[string][]*testbed.Proxy // by client name
}

func newCluster(t *testing.T, binary string, members int) *cluster {
	t.Helper()
	return &cluster{
		servers: testbed.StartEtcdCluster(t, testbed.EtcdConfig{Binary: binary}, members),
		proxies: map[string][]*testbed.Proxy{},
	}
}

func (c *cluster) Client(tb testing.TB, name string) (dcs.Store, clock.Clock) {
	tb.Helper()
	var endpoints []string
	for _, server := range c.servers.Members() {
		proxy, err := testbed.NewProxy(server.Address(), http2ResponseCounter)
		require.NoError(tb, err)
		c.mu.Lock()
		c.proxies[name] = append(c.proxies[name], proxy)
		c.mu.Unlock()
		tb.Cleanup(func() {
			c.mu.Lock()
			c.proxies[name] = slices.DeleteFunc(c.proxies[name], func(other *testbed.Proxy) bool { return other == proxy })
			c.mu.Unlock()
			if err := proxy.Close(); err != nil {
				tb.Errorf("could not close the proxy of client %s: %v", name, err)
			}
		})
		endpoints = append(endpoints, proxy.Address())
	}
	s, err := etcd.Open(tb.Context(), etcd.Config{Endpoints: endpoints})
	require.NoError(tb, err)
	return s, clock.New()
}

func (c *cluster) True() clock.Clock { return clock.New() }

// each calls do for every proxy of the named client.
func (c *cluster) each(client string, do func(*testbed.Proxy)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, proxy := range c.proxies[client] {
		do(proxy)
	}
}

func (c *cluster) Partition(client string) { c.each(client, (*testbed.Proxy).Cut) }
func (c *cluster) Heal(client string)      { c.each(client, (*testbed.Proxy).Heal) }

func (c *cluster) DropReplies(client string) <-chan struct{} {
	dropped := make(chan struct{})
	tell := sync.OnceFunc(func() { close(dropped) })
	c.each(client, func(proxy *testbed.Proxy) { proxy.DropReplies(tell) })
	return dropped
}

func (c *cluster) Pause() error  { return c.servers.Pause() }
func (c *cluster) Resume() error { return c.servers.Resume() }

func (c *cluster) KillLeader(ctx context.Context) error {
	leader, others, err := c.servers.Leader(ctx)
	if err != nil {
		return err
	}
	if err := leader.Kill(); err != nil || len(others) > 0 {
		return err
	}
	return leader.Start(ctx)
}

func (c *cluster) Restore(ctx context.Context) error { return c.servers.Start(ctx) }

// admin runs an administrative operation, bypassing the proxies.
func (c *cluster) admin(do func(*clientv3.Client) error) error {
	client, err := clientv3.New(clientv3.Config{Endpoints: c.servers.Endpoints(), Logger: zap.NewNop()})
	if err != nil {
		return err
	}
	return errors.Join(do(client), client.Close())
}

func (c *cluster) Expire(ctx context.Context, id dcs.SessionID) error {
	lease, err := strconv.ParseInt(string(id), 16, 64)
	if err != nil {
		return err
	}
	return c.admin(func(client *clientv3.Client) error {
		_, err := client.Revoke(ctx, clientv3.LeaseID(lease))
		return err
	})
}

func (c *cluster) Compact(ctx context.Context) error {
	return c.admin(func(client *clientv3.Client) error {
		now, err := client.Get(ctx, "/")
		if err != nil {
			return err
		}
		_, err = client.Compact(ctx, now.Header.Revision, clientv3.WithCompactPhysical())
		return err
	})
}

// multiMember is a cluster with more than one member.
type multiMember struct{ *cluster }

func (c multiMember) KillFollower(ctx context.Context) error {
	_, others, err := c.servers.Leader(ctx)
	if err != nil {
		return err
	}
	return others[0].Kill()
}

var (
	_ dcstest.Partitioner    = (*cluster)(nil)
	_ dcstest.ReplyDropper   = (*cluster)(nil)
	_ dcstest.Pauser         = (*cluster)(nil)
	_ dcstest.LeaderKiller   = (*cluster)(nil)
	_ dcstest.SessionExpirer = (*cluster)(nil)
	_ dcstest.Compacter      = (*cluster)(nil)
	_ dcstest.FollowerKiller = multiMember{}
)

// http2ResponseCounter returns a function that counts the RPC responses in a server's output. These
// are DATA frames and HEADERS frames that end a stream; other frames only manage the connection.
func http2ResponseCounter() func([]byte) int {
	const header, data, headers, endStream = 9, 0x0, 0x1, 0x1
	var frame []byte // bytes of the incomplete last frame
	return func(piece []byte) (answers int) {
		frame = append(frame, piece...)
		for len(frame) >= header {
			length := int(binary.BigEndian.Uint32(append([]byte{0}, frame[:3]...)))
			if len(frame) < header+length {
				break
			}
			kind, flags := frame[3], frame[4]
			if kind == data && length > 0 || kind == headers && flags&endStream != 0 {
				answers++
			}
			frame = frame[header+length:]
		}
		return answers
	}
}

var traits = dcstest.Traits{
	MinTTL: time.Second,
	// etcd checks for expired leases twice per second.
	Linger:     2*time.Second + dcstest.RealTimeSlack,
	MaxValue:   1 << 20,
	MaxTxnKeys: etcd.DefaultMaxTxnOps,
}

func TestConformance(t *testing.T) {
	t.Parallel()
	for name, binary := range versions {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if name == "packaged" {
				prove.OnlyExhaustive(t)
			}
			c := newCluster(t, binary(t), 1)
			dcstest.Run(t, dcstest.Harness[*cluster]{
				New:    func(*testing.T) *cluster { return c },
				Traits: traits,
				Lock:   lockertest.Contend,
			})
		})
	}
}

func TestConformanceOfThreeMembers(t *testing.T) {
	t.Parallel()
	prove.Only(t, "ensembles")
	for name, binary := range versions {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := multiMember{newCluster(t, binary(t), 3)}
			dcstest.Run(t, dcstest.Harness[multiMember]{
				New:    func(*testing.T) multiMember { return c },
				Traits: traits,
				Lock:   lockertest.Contend,
			})
		})
	}
}
