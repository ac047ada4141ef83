package zk

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/timectx"
)

// session is a ZooKeeper session with its own connection.
type session struct {
	store *Store
	link  *link
	id    int64
	ttl   time.Duration
	node  string // ephemeral marker znode that exists as long as the session
	gate  gate   // controls access to link

	mu       sync.Mutex
	deadline time.Time // end of the TTL since the last renewal
	lost     string    // why the session ended, or ""
	gone     bool      // its keys are confirmed deleted
}

var _ dcs.Session = (*session)(nil)

// NewSession implements dcs.Store. By default an ensemble grants timeouts from 2 to 20 ticks, and a
// tick is 3 s if zoo.cfg does not set tickTime. A shorter ttl is raised to the minimum, and a
// longer one is rejected.
func (s *Store) NewSession(ctx context.Context, ttl time.Duration) (dcs.Session, error) {
	c := call{name: "create session with ttl", object: ttl.String(), bound: true}
	const most = math.MaxInt32 * time.Millisecond // protocol limit
	switch {
	case ttl <= 0:
		return nil, fmt.Errorf("session ttl must be positive, got %s: %w", ttl, dcs.ErrInvalid)
	case ttl > most:
		return nil, fmt.Errorf("session ttl %s exceeds ZooKeeper's protocol limit of %s: %w", ttl, most, dcs.ErrInvalid)
	}
	if err := c.beforeSending(ctx, s.ctx); err != nil {
		return nil, err
	}
	sent := s.cfg.Clock.Now()
	l, err := s.newLink((ttl + time.Millisecond - 1).Truncate(time.Millisecond), true)
	if err != nil {
		return nil, c.translate(ctx, s.ctx, false, err)
	}
	if err := l.await(ctx, 0); err != nil {
		err = c.translate(ctx, s.ctx, false, err)
		l.end(errLinkEnded, false)
		return nil, err
	}
	session := &session{
		store: s, link: l, id: l.session, ttl: l.timeout, node: s.tree.session(l.session),
		deadline: sent.Add(l.timeout),
	}
	if session.ttl < ttl {
		l.end(errLinkEnded, true)
		return nil, fmt.Errorf("session ttl %s is too long: the ensemble grants at most %s (maxSessionTimeout): %w",
			ttl, session.ttl, dcs.ErrInvalid)
	}
	if err := session.begin(ctx); err != nil {
		err = c.translate(ctx, s.ctx, true, err)
		l.end(errLinkEnded, true)
		return nil, err
	}
	if !s.adopt(session) {
		return nil, fmt.Errorf("%s %s: %w", c.name, c.object, dcs.ErrClosed)
	}
	return session, nil
}

// begin creates the session's marker znode. If local sessions are enabled, this also upgrades the
// session to a global one that the leader tracks.
func (s *session) begin(ctx context.Context) error {
	create := func(path string) error {
		_, err := do(ctx, s.link, func(conn *zk.Conn) (string, error) {
			return conn.Create(path, []byte{}, zk.FlagEphemeral, s.store.cfg.ACL)
		})
		return err
	}
	folder := s.store.tree.path(sessionsFolder)
	err := s.store.makeFolder(ctx, s.link, folder)
	if err == nil {
		err = create(s.node)
	}
	// The folder has the ACL of its first user. No other client reads the marker, so it can be anywhere.
	if errors.Is(err, zk.ErrNoAuth) {
		s.node = folder + "-" + string(s.ID())
		return create(s.node)
	}
	return err
}

func (s *session) ID() dcs.SessionID  { return sessionID(s.id) }
func (s *session) TTL() time.Duration { return s.ttl }

// Renew implements dcs.Session. It waits briefly for the session's calls in progress, and then
// interrupts them.
func (s *session) Renew(ctx context.Context) error {
	c := call{name: "renew session", object: string(s.ID()), bound: true}
	if err := s.ready(ctx, c); err != nil {
		return err
	}
	if err := s.gate.enterExclusive(ctx, s.store.cfg.Clock, s.grace()); err != nil {
		return c.translate(ctx, s.store.ctx, false, err)
	}
	defer s.gate.leaveExclusive()
	sent := s.store.cfg.Clock.Now()
	if err := s.link.reopen(ctx); err != nil {
		return s.checkLost(c.translate(ctx, s.store.ctx, false, err))
	}
	_, err := do(ctx, s.link, func(conn *zk.Conn) ([]zk.MultiResponse, error) {
		return conn.Multi(&zk.CheckVersionRequest{Path: s.node, Version: -1})
	})
	if errors.Is(err, zk.ErrNoNode) {
		err = errNodeDeleted
	}
	if err != nil {
		return s.checkLost(c.translate(ctx, s.store.ctx, true, err))
	}
	return s.extend(c, sent)
}

// checkLost ends the session if err reports that it was lost, and returns err.
func (s *session) checkLost(err error) error {
	if errors.Is(err, dcs.ErrSessionLost) && s.lose("the session was lost") {
		s.store.cfg.Logger.Warn("ZooKeeper session lost", "session", s.ID(), "error", err)
		s.link.end(errLinkEnded, true)
	}
	return err
}

// commit applies a transaction through the session's connection.
func (s *session) commit(ctx context.Context, c call, txn dcs.Txn) (dcs.Revision, error) {
	c.bound = true
	if err := s.ready(ctx, c); err != nil {
		return 0, err
	}
	if err := s.gate.enter(ctx); err != nil {
		return 0, c.translate(ctx, s.store.ctx, false, err)
	}
	defer s.gate.leave()
	// The session may have been abandoned while this call was waiting.
	if err := s.ready(ctx, c); err != nil {
		return 0, err
	}
	if err := s.link.await(ctx, 0); err != nil {
		return 0, s.checkLost(c.translate(ctx, s.store.ctx, false, err))
	}
	revision, err := s.store.commit(ctx, s.link, c, txn)
	if errors.Is(err, dcs.ErrUnavailable) {
		// The cause may be an expired session. Servers close the connection of an expired session,
		// and report the expiry only when it is reopened.
		if fate := s.link.await(ctx, 0); errors.Is(classify(fate), dcs.ErrSessionLost) {
			err = c.translate(ctx, s.store.ctx, false, fate)
		} else if reason := s.lostBecause(); reason != "" {
			err = fmt.Errorf("%s %s: %s: %w", c.name, c.object, reason, dcs.ErrSessionLost)
		}
	}
	return revision, s.checkLost(err)
}

// ready returns an error if the store is closed, ctx is done or the session has ended.
func (s *session) ready(ctx context.Context, c call) error {
	if err := c.beforeSending(ctx, s.store.ctx); err != nil {
		return err
	}
	if reason := s.lostBecause(); reason != "" {
		return fmt.Errorf("%s %s: %s: %w", c.name, c.object, reason, dcs.ErrSessionLost)
	}
	return nil
}

// lostBecause returns why the session ended, or "" if it is alive.
func (s *session) lostBecause() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.lost
}

// grace returns how long to wait for calls in progress before replacing the connection.
func (s *session) grace() time.Duration { return max(s.ttl/10, time.Millisecond) }

// extend advances the deadline, unless the session has ended in the meantime.
func (s *session) extend(c call, sent time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.lost != "" {
		return fmt.Errorf("%s %s: %s: %w", c.name, c.object, s.lost, dcs.ErrSessionLost)
	}
	if until := sent.Add(s.ttl); until.After(s.deadline) {
		s.deadline = until
	}
	return nil
}

// lose marks the session as lost. It returns false if it already was.
func (s *session) lose(reason string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.lost != "" {
		return false
	}
	s.lost = reason
	return true
}

// expireLoop closes the session if it is not renewed in time, because the client would keep it
// alive. It allows an extra 10% of the TTL, so that a fast local clock does not shorten the
// session. It returns when the session ends for any reason.
func (s *session) expireLoop() {
	clk := s.store.cfg.Clock
	for {
		left := s.expire()
		if left <= 0 {
			break
		}
		timer := clk.Timer(left)
		select {
		case <-timer.C:
		case <-s.link.ctx.Done():
			timer.Stop()
			s.noteEnd()
			return
		}
	}
	// A hanging renewal must not keep the session alive either.
	ctx, cancel := timectx.With(s.link.ctx, clk, s.grace(), "waiting for a renewal")
	defer cancel()
	if s.gate.enterExclusive(ctx, clk, s.grace()) == nil {
		defer s.gate.leaveExclusive()
	}
	s.link.end(errLinkEnded, true)
	s.noteEnd()
}

// expire marks the session as lost if it was not renewed in time, and returns the remaining time.
func (s *session) expire() (left time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	left = s.store.cfg.Clock.Until(s.deadline.Add(s.ttl / 10))
	if left <= 0 && s.lost == "" {
		s.lost = "not renewed for " + s.ttl.String()
		s.store.cfg.Logger.Warn("abandoning ZooKeeper session", "session", s.ID(), "reason", s.lost)
	}
	return left
}

// noteEnd marks the session as lost if the link ended because the session was lost.
func (s *session) noteEnd() {
	reason := s.link.reason()
	if !errors.Is(classify(reason), dcs.ErrSessionLost) {
		return
	}
	if s.lose(reason.Error()) {
		s.store.cfg.Logger.Warn("ZooKeeper session lost", "session", s.ID(), "reason", reason)
	}
}

// Close implements dcs.Session. It confirms that the session's keys are deleted by checking that
// its marker znode is gone.
func (s *session) Close(ctx context.Context) error {
	c := call{name: "close session", object: string(s.ID()), bound: true}
	if err := c.beforeSending(ctx, s.store.ctx); err != nil {
		return err
	}
	if s.isGone() {
		return nil
	}
	if err := s.gate.enterExclusive(ctx, s.store.cfg.Clock, s.grace()); err != nil {
		return c.translate(ctx, s.store.ctx, false, err)
	}
	defer s.gate.leaveExclusive()
	// Wait for a connection, because the client tries only once to close the session.
	if err := s.link.await(ctx, 0); err != nil && s.link.reason() == nil {
		return c.translate(ctx, s.store.ctx, false, err)
	}
	s.lose("the session was closed")
	s.link.end(errLinkEnded, true)
	err := wait(ctx, s.link.done)
	if err == nil {
		err = s.confirmGone(ctx)
	}
	if err != nil {
		return c.translate(ctx, s.store.ctx, true, err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.gone = true
	return nil
}

func (s *session) isGone() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.gone
}

// errStillExists indicates that a closed session still exists on the server.
var errStillExists = errors.New("the session still exists and will expire")

// confirmGone returns nil if the session's marker znode no longer exists.
func (s *session) confirmGone(ctx context.Context) error {
	l, err := s.store.upToDate(ctx)
	if err != nil {
		return err
	}
	found, err := do(ctx, l, func(conn *zk.Conn) (bool, error) {
		found, _, err := conn.Exists(s.node)
		return found, err
	})
	if err == nil && found {
		err = errStillExists
	}
	return err
}

// sessionID formats a session ID as ZooKeeper does.
func sessionID(id int64) dcs.SessionID {
	if id == 0 {
		return ""
	}
	return dcs.SessionID("0x" + strconv.FormatUint(uint64(id), 16)) //nolint:gosec // reinterprets the bits
}

// sessionNumber is the inverse of sessionID.
func sessionNumber(id dcs.SessionID) (int64, error) {
	digits, ok := strings.CutPrefix(string(id), "0x")
	n, err := strconv.ParseUint(digits, 16, 64)
	if !ok || err != nil || sessionID(int64(n)) != id { //nolint:gosec // reinterprets the bits
		return 0, fmt.Errorf("%q is not a ZooKeeper session ID: %w", id, dcs.ErrInvalid)
	}
	return int64(n), nil //nolint:gosec // reinterprets the bits
}
