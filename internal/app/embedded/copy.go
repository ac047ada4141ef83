package embedded

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"log/slog"
	"maps"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/server/v3/etcdserver"
	"go.etcd.io/etcd/server/v3/etcdserver/api/etcdhttp"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	"go.uber.org/zap"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/timectx"
)

// A clone of a host has its member's data, and with it the member's ID. Two processes with one ID take
// each other's connections, and can vote twice in one election.
//
// The original is the process that the other members reach at the member's registered peer URL. A clone
// behind NAT reaches itself at that URL, so its own probe proves nothing. Any other process is a copy: it
// discards its data, and then waits like a host that is to replace the node; see join. This rule never
// stops the process that the store depends on, whichever of the two agents owns the node's name.

const (
	// processPath is the URL path at which a running member identifies itself on its peer address.
	processPath = "/pghad/process"
	// reachedPath, followed by a node's name, returns the process that a member reaches at that node's
	// registered peer URL.
	reachedPath = "/pghad/reached/"
	// reachTimeout limits that lookup. It is shorter than requestTimeout, so that the answer about a dead
	// host arrives in time.
	reachTimeout = requestTimeout / 2
)

// errCopy stops a member whose original is running.
var errCopy = errors.New("this host is a copy of a running member")

// process identifies one start of a member. It is the response at processPath and reachedPath.
type process struct {
	Node  string `json:"node"`
	Token string `json:"token"`
	URL   string `json:"url,omitempty"` // where it was reached
}

// copyCheck determines whether this process is a copy, and answers the other members' checks.
type copyCheck struct {
	cfg     *config.Config
	token   string
	streams atomic.Int64 // the Raft connections that other members have open to this process
}

func newCopyCheck(cfg *config.Config) *copyCheck { return &copyCheck{cfg: cfg, token: rand.Text()} }

// peerHandler returns the services of the member's peer port.
func (c *copyCheck) peerHandler(server *etcdserver.EtcdServer, logger *zap.Logger) http.Handler {
	raft := etcdhttp.NewPeerHandler(logger, server)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// An encoder fails only if the client has disconnected.
		switch node, isLookup := strings.CutPrefix(r.URL.Path, reachedPath); {
		case isLookup:
			_ = json.NewEncoder(w).Encode(c.reach(r.Context(), localMembers(server), node))
		case r.URL.Path == processPath:
			_ = json.NewEncoder(w).Encode(process{Node: c.cfg.Node, Token: c.token})
		case strings.HasPrefix(r.URL.Path, rafthttp.RaftStreamPrefix):
			c.streams.Add(1)
			defer c.streams.Add(-1)
			raft.ServeHTTP(w, r)
		default:
			raft.ServeHTTP(w, r)
		}
	})
}

// reach returns the process that answers at a node's registered peer URL, or the zero value.
func (c *copyCheck) reach(ctx context.Context, members []Info, node string) process {
	client, err := peerClient(c.cfg)
	if err != nil {
		return process{}
	}
	defer client.CloseIdleConnections()
	ctx, cancel := context.WithTimeout(ctx, reachTimeout)
	defer cancel()
	for _, m := range members {
		var found process
		if m.Node == node {
			_, _, _ = get(ctx, client, m.URL+processPath, &found) // It stays empty after a failure.
			found.URL = m.URL
			return found
		}
	}
	return process{}
}

// findOriginal asks the other members which process they reach under this node's name, until the given
// number of them has answered. It returns the URL of that process unless it is this one, and whether any
// member has answered. A member of an earlier release answers that it reaches none.
func (c *copyCheck) findOriginal(ctx context.Context, enough int) (url string, answered bool) {
	client, err := peerClient(c.cfg)
	if err != nil {
		return "", false
	}
	defer client.CloseIdleConnections()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	peers := maps.Clone(Current(c.cfg).DCS.Embedded.Members)
	delete(peers, c.cfg.Node)
	answers := make(chan *process, len(peers))
	for _, peer := range peers {
		go func() {
			reached := new(process)
			if _, _, err := get(ctx, client, peer+reachedPath+c.cfg.Node, reached); err != nil {
				reached = nil
			}
			answers <- reached
		}()
	}
	for range peers {
		reached := <-answers
		if reached == nil {
			continue
		}
		answered = true
		// Another node may have moved to the registered address.
		if reached.Node == c.cfg.Node && reached.Token != c.token {
			url = reached.URL
		}
		enough--
		if enough == 0 || url != "" {
			cancel()
		}
	}
	return url, answered
}

// allMembers makes findOriginal wait for every member.
const allMembers = -1

// beforeStart discards the member's data if its original is running. A member must start at once when
// the store needs it, so the first answer decides, and without any the member starts. In both cases,
// watch corrects a wrong decision.
func (c *copyCheck) beforeStart(ctx context.Context, logger *slog.Logger) error {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if url, _ := c.findOriginal(ctx, 1); url != "" {
		return discardCopy(ctx, c.cfg, url, logger)
	}
	return nil
}

// watch sends the URL of the original if the running member turns out to be a copy, for example one
// that was started without a network.
func (c *copyCheck) watch(ctx context.Context, original chan<- string) {
	for timectx.AwaitTick(ctx, 2*pollInterval) == nil {
		if c.streams.Load() > 0 { // The other members reach this process.
			continue
		}
		if url, _ := c.findOriginal(ctx, allMembers); url != "" {
			original <- url
			return
		}
	}
}

// discardCopy renames the data of a stopped copy. That data must never run again, not even after the
// original has failed, because it lacks votes and writes that the original has confirmed.
func discardCopy(ctx context.Context, cfg *config.Config, original string, logger *slog.Logger) error {
	logger.WarnContext(ctx, "this host is a copy of a running embedded etcd member; its data is renamed to member.copy", "original", original)
	return renameData(cfg.DCS.Embedded.DataDir, "copy")
}
