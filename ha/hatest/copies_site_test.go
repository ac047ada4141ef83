package hatest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
)

// site is one of the two clusters, together with its store.
type site struct {
	name      string
	other     *site
	nodes     []*siteNode // the nodes that belong to this cluster, wherever they are now
	mount     string      // the prefix under which its store appears in the simulated store
	namespace string
	keys      record.Keys
	reader    *stored.Reader
	records   stored.Cluster // as of the last poll
	lockedBy  *siteNode      // the last node that acquired the leader or standby leader lock

	exists  bool           // the cluster has been created
	commits []*ackedCommit // the commits that its primary must have
	lastAck time.Duration

	// undisturbed is true if the cluster was healthy after the last "settle", and no step has
	// affected its own nodes or its store since. The term and token are those of that time.
	undisturbed bool
	term        uint64
	token       dcs.Revision
	// wiped is true from a wipe of the store until the cluster is healthy again.
	wiped bool
	// demotedAt is when the last demotion ended, or zero.
	demotedAt time.Duration
	// lostWAL is true from damage to the primary's WAL until the cluster is healthy again.
	lostWAL bool
	// discardsCommits is true while an operator demotes the cluster with permission to lose data.
	discardsCommits bool
	// needsOperator is the reason why the cluster may be unable to recover by itself, or "".
	needsOperator string
}

func newSite(name string, separateStore bool) (*site, error) {
	s := &site{name: name, namespace: name}
	if separateStore {
		s.mount, s.namespace = "/"+name, "service"
	}
	var err error
	if s.keys, err = record.NewKeys(s.namespace, cluster); err != nil {
		return nil, fmt.Errorf("could not create the keys of cluster %s: %w", name, err)
	}
	s.reader = stored.NewReader(s.keys)
	return s, nil
}

// store returns the cluster's store, given a client of the simulated store.
func (s *site) store(shared dcs.Store) dcs.Store {
	if s.mount == "" {
		return shared
	}
	return mountedStore{prefixedStore{shared, s.mount}}
}

// relativeKey returns the name of a key of the simulated store within the cluster's records.
func (s *site) relativeKey(key string) (string, bool) {
	return strings.CutPrefix(key, s.mount+s.keys.Prefix())
}

// leaderLock returns the lock that the cluster's leader holds.
func (s *site) leaderLock() stored.Lock {
	if s.records.Follows() {
		return s.records.StandbyLeader
	}
	return s.records.Leader
}

// leader returns the node that holds the leader lock, or nil.
func (s *site) leader() *siteNode {
	if !s.leaderLock().Held() {
		return nil
	}
	return s.lockedBy
}

// resolve returns the nodes that a NODES argument denotes. If the cluster has no leader, "leader"
// is the most recent one.
func (s *site) resolve(word string) []*siteNode {
	if !s.exists {
		return nil
	}
	leader := max(slices.Index(s.nodes, s.lockedBy), 0)
	replicas := slices.Delete(slices.Clone(s.nodes), leader, leader+1)
	switch word {
	case "leader":
		return s.nodes[leader : leader+1]
	case "replica1":
		return replicas[:1]
	case "replica2":
		return replicas[len(replicas)-1:]
	case "replicas":
		return replicas
	}
	return s.nodes
}

// mountedStore is a prefixedStore whose watches work.
type mountedStore struct{ prefixedStore }

func (s mountedStore) Watch(ctx context.Context, prefix string) <-chan dcs.Update {
	updates, shared := make(chan dcs.Update, 1), s.Store.Watch(ctx, s.prefix+prefix)
	go func() {
		defer close(updates)
		for u := range shared {
			for i := range u.KVs {
				u.KVs[i].Key = strings.TrimPrefix(u.KVs[i].Key, s.prefix)
			}
			select {
			case <-updates: // replace an unread update
			default:
			}
			updates <- u
		}
	}()
	return updates
}

// noteSourceLoss records that the source of a standby cluster is losing WAL. The guarantee does not
// cover what the nodes have received most recently.
func (s *site) noteSourceLoss() {
	for _, n := range s.nodes {
		n.unconfirmed = max(n.held[0].lsn, 1)
	}
}
