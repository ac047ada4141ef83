package witness

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/walserver"
	"github.com/pghad/pghad/pg/pgctl/internal/walstore"
)

const (
	// A witness reconnects after a pause that doubles from the first value to the second.
	minReconnectPause, maxReconnectPause = 10 * time.Millisecond, 500 * time.Millisecond
	trimInterval                         = 250 * time.Millisecond
)

// connections numbers the connections of all witnesses; see pg.Receiver.PID.
var connections atomic.Int64

// server is one run of a witness. The holder of Witness.operation calls follow and stop.
type server struct {
	w       *Witness
	store   *walstore.Store
	started time.Time

	serving, following taskGroup

	mu       sync.Mutex // protects the fields below; never held while blocking
	up       pg.Upstream
	receiver *pg.Receiver // nil unless streaming
	failure  error        // why the last connection ended
}

// taskGroup runs goroutines that are stopped together.
type taskGroup struct {
	cancels []context.CancelFunc
	running sync.WaitGroup
}

func (g *taskGroup) start(task func(context.Context)) {
	ctx, cancel := context.WithCancel(context.Background())
	g.cancels = append(g.cancels, cancel)
	g.running.Go(func() { task(ctx) })
}

func (g *taskGroup) stop() {
	for _, cancel := range g.cancels {
		cancel()
	}
	g.cancels = nil
	g.running.Wait()
}

func startServer(ctx context.Context, w *Witness) (*server, error) {
	store, err := walstore.Open(w.owner, w.active, w.maxSize.Load)
	if err != nil {
		return nil, err
	}
	s := &server{w: w, store: store, started: w.cfg.Clock.Now()}
	sender := &walserver.Server{
		Store:     store,
		User:      w.cfg.Peers.User,
		Passwords: w.peers.Passwords.Accepted,
		TLS:       w.cfg.serverTLS(),
		Receives:  s.receives,
		Logger:    w.cfg.Logger,
		Certify:   w.certify,
		Revoked:   (&certs.RevocationCache{StateDir: w.cfg.StateDir}).Revokes,
	}
	for name := range strings.SplitSeq(w.cfg.ListenHost, ",") {
		address := net.JoinHostPort(strings.Trim(name, " *"), strconv.Itoa(w.cfg.Port))
		listener, err := new(net.ListenConfig).Listen(ctx, "tcp", address)
		if errors.Is(err, syscall.EADDRINUSE) {
			err = &pg.FaultError{Kind: pg.ErrPortInUse, Address: address, Remedy: "stop the other process, or configure another port"}
		}
		if err != nil {
			s.serving.stop()
			return nil, err
		}
		s.serving.start(func(ctx context.Context) { sender.Serve(ctx, listener) })
	}
	return s, nil
}

func (s *server) stop() error {
	s.following.stop()
	s.serving.stop()
	return s.store.Close()
}

// follow changes the upstream. With the zero value, it returns once no more WAL can be
// acknowledged.
func (s *server) follow(up pg.Upstream) error {
	up.NoDelay = false
	if up == s.upstream() {
		return s.store.Err()
	}
	s.following.stop()
	s.mu.Lock()
	s.up = up
	s.failure = nil
	s.mu.Unlock()
	if !up.IsZero() {
		s.following.start(s.receive)
		s.following.start(s.trim)
	}
	return s.store.Err()
}

func (s *server) upstream() pg.Upstream {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.up
}

func (s *server) receives() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.receiver != nil
}

// receive streams from the upstream, and reconnects until ctx is done or the store has failed.
func (s *server) receive(ctx context.Context) {
	up := s.upstream()
	for pause := minReconnectPause; s.store.Err() == nil; pause = min(2*pause, maxReconnectPause) {
		err := s.obstacle()
		if errors.Is(err, pg.ErrDiskFull) {
			err = s.store.Room()
		}
		if !errors.Is(err, pg.ErrDiskFull) {
			before := s.store.Flushed()
			if err = s.connect(ctx, up); s.store.Flushed() > before {
				pause = minReconnectPause
			}
		}
		s.disconnected(ctx, err)
		if timectx.Sleep(ctx, s.w.cfg.Clock, pause) != nil {
			return
		}
	}
}

func (s *server) connect(ctx context.Context, up pg.Upstream) error {
	id := int(connections.Add(1))
	r := &receiver{peers: s.w.peers, store: s.store, up: up, timeout: s.w.cfg.StreamTimeout}
	r.onStream = func(timeline pg.Timeline) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.receiver = &pg.Receiver{State: "streaming", Host: up.Host, Port: up.Port, Slot: up.Slot, Timeline: timeline, PID: id}
		if errors.Is(s.failure, pg.ErrDiskFull) {
			s.failure = nil
		}
	}
	err := r.run(ctx)
	return errors.Join(err, s.store.EndStream())
}

// disconnected records why the stream is down, and logs a reason that is new.
func (s *server) disconnected(ctx context.Context, err error) {
	s.mu.Lock()
	before := s.failure
	s.receiver = nil
	s.failure = err
	s.mu.Unlock()
	if ctx.Err() == nil && (before == nil || before.Error() != err.Error()) {
		s.w.cfg.Logger.WarnContext(ctx, "the witness is not receiving WAL", "upstream", s.upstream().Address(), "error", err)
	}
}

// obstacle returns the reason why the last connection ended, if only this side can know that
// reason.
func (s *server) obstacle() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if errors.Is(s.failure, pg.ErrDiskFull) ||
		errors.Is(s.failure, pg.ErrDiverged) ||
		errors.Is(s.failure, pg.ErrPermission) {
		return s.failure
	}
	state := client.SQLState(s.failure)
	slotUnusable := state == client.UndefinedObject || // missing
		state == client.ObjectInUse ||
		state == client.NotInPrerequisiteState // invalidated
	if s.receiver == nil && slotUnusable {
		return s.failure
	}
	return nil
}

// trim removes the WAL that is no longer needed, until ctx is done.
func (s *server) trim(ctx context.Context) {
	for failed := false; timectx.Sleep(ctx, s.w.cfg.Clock, trimInterval) == nil; {
		err := s.store.Trim(pg.LSN(s.w.needed.Load()))
		if err != nil && !failed {
			s.w.cfg.Logger.WarnContext(ctx, "could not remove old WAL", "error", err)
		}
		failed = err != nil
	}
}

// describe fills in the status of a running witness.
func (s *server) describe(status *pg.Status) {
	now := s.store.Snapshot()
	status.Process = pg.ProcessRunning
	status.Health = pg.HealthAlive
	status.Role = pg.RoleStandby
	status.StartedAt = s.started
	status.SystemID = now.SystemID
	status.Replayed = now.End
	status.OldestWAL = s.store.UsableFrom()
	status.Received = s.store.Flushed()
	status.ReceivedValid = true
	status.Timeline = now.Files.Lineage.Owner(status.Held().LSN)
	status.Lineage = datadir.LineageOf(now.Files.Directory, status.Timeline)
	s.mu.Lock()
	defer s.mu.Unlock()
	status.Receiver = s.receiver
	if !s.up.IsZero() {
		status.Upstream = fmt.Sprintf("host=%s port=%d application_name=%s", s.up.Host, s.up.Port, s.up.Name)
	}
	if errors.Is(s.failure, pg.ErrDiskFull) {
		status.DiskFull = s.failure.Error()
	}
}
