package zk

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/exposure"
	"github.com/pghad/pghad/internal/outcome"
	"github.com/pghad/pghad/internal/timectx"
)

// storeTimeout is the ZooKeeper session timeout of the connection that serves calls outside of any
// dcs session. No keys depend on this timeout, but the client detects an unresponsive member after
// two thirds of it.
const storeTimeout = 4 * time.Second

// Store is a connection to a ZooKeeper ensemble.
type Store struct {
	cfg  Config
	tree tree

	ctx    context.Context // canceled by Close
	cancel context.CancelFunc
	work   sync.WaitGroup // watches and link cleanup

	mu       sync.Mutex
	closed   bool
	current  *link // nil before the first call
	since    time.Time
	links    map[*link]bool // links that have not shut down
	sessions map[int64]*session
	ended    map[int64]bool // IDs of this store's past sessions
}

var _ dcs.Store = (*Store)(nil)

// Open validates cfg and returns a Store. It does not connect, so connection errors are reported by
// the first call. The store outlives ctx. Configuration errors wrap dcs.ErrInvalid.
func Open(ctx context.Context, cfg Config) (*Store, error) {
	if err := outcome.NotSent(ctx, "open", "ZooKeeper"); err != nil {
		return nil, err
	}
	if err := cfg.complete(); err != nil {
		return nil, err
	}
	s := &Store{
		cfg:      cfg,
		tree:     tree{root: cfg.Chroot},
		links:    map[*link]bool{},
		sessions: map[int64]*session{},
		ended:    map[int64]bool{},
	}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s, nil
}

// Exposure supplies the result of [dcs.Exposure]. ZooKeeper admits every client, so only ACLs that
// name who may change the znodes count as a login.
func (s *Store) Exposure() error {
	open := slices.ContainsFunc(s.cfg.ACL, func(entry zk.ACL) bool { return entry.Scheme == "world" && entry.Perms&^zk.PermRead != 0 })
	return exposure.Link{Service: "ZooKeeper", Addresses: s.cfg.Servers, TLS: s.cfg.TLS != nil, Login: !open}.Check()
}

// newLink starts a link that ends when the store is closed.
func (s *Store) newLink(timeout time.Duration, keep bool) (*link, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.addLink(timeout, keep)
}

// addLink is like newLink, but the caller must hold mu.
func (s *Store) addLink(timeout time.Duration, keep bool) (*link, error) {
	if s.closed {
		return nil, errLinkEnded
	}
	var abandoned target
	if !keep && s.current != nil {
		abandoned = s.current.hosts.abandon()
	}
	l, err := newLink(&s.cfg, timeout, keep, abandoned)
	if err != nil {
		return nil, err
	}
	l.credentialsChanged = s.refreshCredentials
	s.links[l] = true
	s.work.Go(func() {
		<-l.done
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.links, l)
	})
	return l, nil
}

// refreshCredentials makes all links check for a changed password.
func (s *Store) refreshCredentials() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return
	}
	for l := range s.links { // the order does not matter
		s.work.Go(l.refreshCredentials)
	}
}

// connected waits for a link that accepts calls.
func (s *Store) connected(ctx context.Context) (*link, error) {
	for {
		l, err := s.link(ctx)
		if err != nil {
			return nil, err
		}
		err = l.await(ctx, 0)
		if err == nil {
			return l, nil
		}
		if ctx.Err() != nil || s.ctx.Err() != nil {
			return nil, err
		}
	}
}

// link returns the current link, replacing it if it has ended. A very short-lived link is replaced
// only after a delay.
func (s *Store) link(ctx context.Context) (*link, error) {
	for {
		l, pause, err := s.currentLink()
		if pause <= 0 {
			return l, err
		}
		if timectx.Sleep(ctx, s.cfg.Clock, pause) != nil {
			return nil, errNoConnection
		}
	}
}

// currentLink returns the current link, or the time to wait before a new one may be created.
func (s *Store) currentLink() (*link, time.Duration, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.current != nil {
		if s.current.reason() == nil {
			return s.current, 0, nil
		}
		if pause := minDialWait - s.cfg.Clock.Since(s.since); pause > 0 {
			return nil, pause, nil
		}
	}
	l, err := s.addLink(storeTimeout, false)
	if err == nil {
		s.current = l
		s.since = s.cfg.Clock.Now()
	}
	return l, 0, err
}

// adopt registers a new session, or ends it if the store has been closed.
func (s *Store) adopt(session *session) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		session.link.end(errLinkEnded, true)
		return false
	}
	s.sessions[session.id] = session
	s.work.Go(func() {
		session.expireLoop()
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.sessions, session.id)
		s.ended[session.id] = true
	})
	return true
}

// session looks up one of this store's sessions. The empty ID is invalid.
func (s *Store) session(id dcs.SessionID) (*session, error) {
	n, err := sessionNumber(id)
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch found := s.sessions[n]; {
	case found != nil:
		return found, nil
	case s.ended[n]:
		return nil, fmt.Errorf("session %s: %w", id, dcs.ErrSessionLost)
	default:
		return nil, fmt.Errorf("session %s was opened by another client, and only that client can write keys in it: %w", id, dcs.ErrInvalid)
	}
}

// barrier waits until the connected member has applied everything that the ensemble committed
// before the call. It also succeeds if the root does not exist.
func (s *Store) barrier(ctx context.Context, l *link) error {
	_, err := do(ctx, l, func(conn *zk.Conn) ([]zk.MultiResponse, error) {
		return conn.Multi(&zk.CheckVersionRequest{Path: s.tree.path(""), Version: -1})
	})
	if errors.Is(err, zk.ErrNoNode) {
		return nil
	}
	return err
}

// upToDate returns a link whose member has caught up with the ensemble.
func (s *Store) upToDate(ctx context.Context) (*link, error) {
	l, err := s.connected(ctx)
	if err != nil {
		return nil, err
	}
	return l, s.barrier(ctx, l)
}

// Get implements dcs.Store.
func (s *Store) Get(ctx context.Context, key string) (dcs.KV, error) {
	if err := dcs.ValidateKey(key); err != nil {
		return dcs.KV{}, err
	}
	c := call{name: "get", object: key, read: true}
	if err := c.beforeSending(ctx, s.ctx); err != nil {
		return dcs.KV{}, err
	}
	l, err := s.upToDate(ctx)
	if err != nil {
		return dcs.KV{}, c.translate(ctx, s.ctx, true, err)
	}
	found, err := uncached{l}.node(ctx, s.tree.place(key).node)
	if err != nil {
		return dcs.KV{}, c.translate(ctx, s.ctx, true, err)
	}
	if found == nil {
		return dcs.KV{}, fmt.Errorf("get %s: %w", key, dcs.ErrNotFound)
	}
	return found.kv(key), nil
}

// List implements dcs.Store.
func (s *Store) List(ctx context.Context, prefix string) ([]dcs.KV, error) {
	if err := dcs.ValidatePrefix(prefix); err != nil {
		return nil, err
	}
	c := call{name: "list", object: prefix, read: true}
	if err := c.beforeSending(ctx, s.ctx); err != nil {
		return nil, err
	}
	l, err := s.upToDate(ctx)
	if err != nil {
		return nil, c.translate(ctx, s.ctx, true, err)
	}
	kvs, err := list(ctx, uncached{l}, s.tree, prefix)
	if err != nil {
		return nil, c.translate(ctx, s.ctx, true, err)
	}
	return kvs, nil
}

// Commit implements dcs.Store.
func (s *Store) Commit(ctx context.Context, txn dcs.Txn) (dcs.Revision, error) {
	if err := txn.Validate(); err != nil {
		return 0, err
	}
	c := call{name: "commit", object: outcome.Keys(txn)}
	if err := c.beforeSending(ctx, s.ctx); err != nil {
		return 0, err
	}
	id, err := boundTo(txn)
	if err != nil {
		return 0, fmt.Errorf("%s %s: %w", c.name, c.object, err)
	}
	if id == "" {
		l, err := s.connected(ctx)
		if err != nil {
			return 0, c.translate(ctx, s.ctx, false, err)
		}
		return s.commit(ctx, l, c, txn)
	}
	session, err := s.session(id)
	if err != nil {
		return 0, fmt.Errorf("%s %s: %w", c.name, c.object, err)
	}
	return session.commit(ctx, c, txn)
}

// boundTo returns the session that the transaction binds keys to.
func boundTo(txn dcs.Txn) (dcs.SessionID, error) {
	var bound dcs.SessionID
	for _, op := range txn.Then {
		switch {
		case op.Session == "" || op.Session == bound:
		case bound == "":
			bound = op.Session
		default:
			return "", fmt.Errorf("ZooKeeper cannot write keys in two sessions (%s and %s) in one transaction: %w", bound, op.Session, dcs.ErrInvalid)
		}
	}
	return bound, nil
}

// Close implements dcs.Store. It interrupts calls in progress and waits for all goroutines, which
// takes a second or two if there is no connection.
func (s *Store) Close() error {
	s.mu.Lock()
	s.closed = true
	s.cancel()
	for l := range s.links {
		l.end(errLinkEnded, l == s.current)
	}
	s.mu.Unlock()
	s.work.Wait()
	return nil
}
