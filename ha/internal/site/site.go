// Package site queries the servers of the source cluster, which a standby cluster follows or is
// about to follow.
package site

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/ha/internal/standby"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/ha/timing"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// confirmEvery is the polling interval of Confirm.
const confirmEvery = 50 * time.Millisecond

// Config contains the dependencies and the identity of the local node.
type Config struct {
	Postgres interface {
		Identify(ctx context.Context, up pg.Upstream) (pg.Remote, error) // as in pg.Follower
	}
	Clock   clock.Clock
	Logger  *slog.Logger
	Timing  timing.Timing
	Cluster string
	Name    string // this node's name
	Host    string // the address of this node's server
	Port    int
	// SearchEvery is the interval for querying all servers while the node is streaming from one.
	SearchEvery time.Duration
}

// Site represents the source cluster. It is not safe for concurrent use.
type Site struct {
	Config
	Source []pg.Upstream // the configured servers
	System string        // this cluster's system identifier, or "" if it has none yet

	From    standby.Server // the chosen upstream
	Trouble string         // why no server can be followed, or ""

	asked    time.Time // when From last responded
	searched time.Time // when all servers were last queried
}

// Choose returns the server to stream from. If none responds, it returns zero and sets Trouble.
// While the local server is streaming, Choose normally queries only the position of its upstream.
// It occasionally queries all servers, because another one may have become the primary.
func (s *Site) Choose(ctx context.Context, own pg.Status) pg.Upstream {
	now, up := s.Clock.Now(), s.From.Upstream
	listed := false
	for _, one := range s.servers() {
		listed = listed || one == up
	}
	streams := listed && own.StreamsFrom(up)
	switch {
	case streams && now.Sub(s.asked) < s.Timing.RenewEvery:
		return up
	case streams && now.Sub(s.searched) < s.SearchEvery:
		if remote, err := s.Identify(ctx, up); err == nil {
			s.From.Remote, s.asked = remote, now
		}
		return up
	case listed && now.Sub(s.searched) < s.Timing.Observe && s.Trouble == "":
		return up
	case listed && now.Sub(s.searched) < s.Timing.Observe:
		return pg.Upstream{}
	}
	found, err := s.Search(ctx)
	s.searched, s.Trouble = s.Clock.Now(), ""
	if err != nil {
		if streams {
			return up // the stream works even though the queries failed
		}
		s.Trouble = err.Error()
		return pg.Upstream{}
	}
	if found.Upstream != up {
		s.Logger.InfoContext(ctx, "selected a server of the source cluster", "address", found.Upstream.Address(), "primary", !found.Remote.Standby,
			"timeline", found.Remote.Lineage.Timeline)
	}
	s.From, s.asked = found, s.searched
	return found.Upstream
}

// Report describes the source for the cluster's status. The trouble argument is the reason why
// streaming fails, or "".
func (s *Site) Report(own pg.Status, trouble string) *record.Source {
	remote, holds := s.From.Remote, own.Held().LSN
	if s.From.Upstream.IsZero() {
		return &record.Source{Trouble: cmp.Or(s.Trouble, trouble)}
	}
	return &record.Source{
		Address: s.From.Upstream.Address(), Primary: !remote.Standby, Timeline: remote.Lineage.Timeline,
		Streams: own.StreamsFrom(s.From.Upstream) && trouble == "", // a receiver whose slot is missing reconnects repeatedly
		Lag:     uint64(remote.Flushed - min(remote.Flushed, holds)),
		Trouble: cmp.Or(s.Trouble, trouble),
	}
}

// servers returns the configured servers as upstreams. The application name is not a valid member
// name, so the source cluster does not mistake this node for one of its own.
func (s *Site) servers() []pg.Upstream {
	var all []pg.Upstream
	for _, up := range s.Source {
		if up.Host == s.Host && up.Port == s.Port {
			continue
		}
		all = append(all, pg.Upstream{Host: up.Host, Port: up.Port, Slot: up.Slot, Name: s.Cluster + "/" + s.Name})
	}
	return all
}

// Search queries all servers and chooses the best one.
func (s *Site) Search(ctx context.Context) (standby.Server, error) {
	var (
		answered []standby.Server
		failed   []string
	)
	for _, up := range s.servers() {
		remote, err := s.Identify(ctx, up)
		if err != nil {
			failed = append(failed, err.Error())
			continue
		}
		answered = append(answered, standby.Server{Upstream: up, Remote: remote})
	}
	found, ok := standby.Choose(answered, s.From.Upstream)
	if !ok {
		return found, errors.New("cannot follow any server of the source cluster: " + strings.Join(failed, "; "))
	}
	return found, nil
}

// Identify queries a server's identity and verifies that it has this cluster's system identifier.
func (s *Site) Identify(ctx context.Context, up pg.Upstream) (pg.Remote, error) {
	asked, cancel := timectx.With(ctx, s.Clock, s.Timing.Request, "asking "+up.Address()+" for its identity")
	defer cancel()
	remote, err := s.Postgres.Identify(asked, up)
	if err != nil {
		return remote, err
	}
	if s.System != "" && remote.SystemID != s.System {
		return remote, fmt.Errorf("the server at %s has system identifier %s, but this cluster has %s", up.Address(), remote.SystemID, s.System)
	}
	return remote, nil
}

// Confirm polls the servers of the source cluster until one of its standbys has flushed this
// cluster's WAL up to the given end position.
func (s *Site) Confirm(ctx context.Context, limit time.Duration, end pg.Position) error {
	ctx, cancel := timectx.With(ctx, s.Clock, limit, "confirmation from the other cluster")
	defer cancel()
	most := pg.LSN(0)
	for {
		for _, up := range s.servers() {
			remote, err := s.Identify(ctx, up)
			if err != nil || !remote.Standby || remote.Lineage.Timeline != end.Timeline {
				continue
			}
			if most = max(most, remote.Flushed); most >= end.LSN {
				return nil
			}
		}
		if timectx.Sleep(ctx, s.Clock, confirmEvery) == nil {
			continue
		}
		if most == 0 {
			return fmt.Errorf("no server of the other cluster confirmed that it has all WAL up to %s", end)
		}
		return fmt.Errorf("the other cluster is missing the last %d bytes of WAL: it has %s, but needs %s", end.LSN-most, most, end.LSN)
	}
}
