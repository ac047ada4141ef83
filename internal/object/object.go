package object

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/outcome"
	"github.com/pghad/pghad/internal/storeinfo"
)

// Version identifies one state of an object. A version is never reused. The empty string means that
// the object does not exist.
type Version string

// Object is the storage behind a Store. Its methods must be safe for concurrent use, must not
// retry, and must return errors that wrap the sentinels of package dcs.
type Object interface {
	// Read returns the current content, which reflects at least every Replace that returned before
	// Read was called. It returns ("", nil, nil) if the object does not exist.
	Read(ctx context.Context) (Version, []byte, error)

	// Replace writes the content if the object's version still equals the old argument, and returns
	// dcs.ErrConflict otherwise. It returns the new version, or "" if the backend does not report
	// it; a Waiter must report it.
	//
	// ErrConflict, ErrUnavailable, ErrDenied and ErrInvalid guarantee that nothing was written.
	// After any other error the outcome is unknown. Do not use a client library that retries
	// automatically, because the retry would conflict with the first attempt.
	Replace(ctx context.Context, old Version, content []byte) (Version, error)
}

// unknownVersion is the placeholder for a version that Replace did not report.
const unknownVersion Version = "untold"

// Waiter is an optional interface for an Object that supports change notifications.
type Waiter interface {
	// Wait blocks until the object's version differs from the known version or ctx is done. It
	// returns the new version and content.
	Wait(ctx context.Context, known Version) (Version, []byte, error)
}

// Config configures a Store. Only Object is required.
type Config struct {
	Object Object
	// Name identifies the object in error messages.
	Name string
	// Exposure is what [dcs.Exposure] returns for the store.
	Exposure error
	// MaxSize is the size limit of the object in bytes. The default is DefaultMaxSize.
	MaxSize int
	// Compress enables gzip compression, for backends where size is limited or billed.
	Compress bool
	// Calm is the polling interval of a watch while idle (default 3 s). Busy is the interval just
	// after a key was created or deleted (default 200 ms).
	Calm, Busy time.Duration
	// Timeout is how long a watch waits for a response before it reports an error. The default is 5
	// s.
	Timeout time.Duration
	Clock   clock.Clock // defaults to the real clock
	// Random generates session IDs and the IDs by which a client recognizes its own writes.
	// Different clients must not generate the same values. The default is a system-seeded
	// generator.
	Random func() uint64
}

// DefaultMaxSize is the default size limit. It fits in a Kubernetes ConfigMap.
const DefaultMaxSize = 1000 << 10

const (
	defaultCalm    = 3 * time.Second
	defaultBusy    = 200 * time.Millisecond
	defaultTimeout = 5 * time.Second
)

func (c Config) defaults() Config {
	for _, d := range []struct {
		value  *time.Duration
		preset time.Duration
	}{{&c.Calm, defaultCalm}, {&c.Busy, defaultBusy}, {&c.Timeout, defaultTimeout}} {
		if *d.value <= 0 {
			*d.value = d.preset
		}
	}
	if c.MaxSize <= 0 {
		c.MaxSize = DefaultMaxSize
	}
	if c.Name == "" {
		c.Name = "object"
	}
	if c.Clock == nil {
		c.Clock = clock.New()
	}
	if c.Random == nil {
		c.Random = rand.Uint64 // IDs must be unique, not secret
	}
	return c
}

// Store implements dcs.Store on a single Object.
type Store struct {
	cfg    Config
	ctx    context.Context // canceled by Close
	cancel context.CancelFunc
	wait   sync.WaitGroup // the workers and the watch goroutines

	mu                     sync.Mutex // guards the fields below; never held during a request
	reader, writer, poller worker

	lastSeq          uint64 // sequence number of the last request
	snapshot         snapshot
	wake             chan struct{} // closed to wake watchLoop
	observations     map[dcs.SessionID]observation
	outage           outage
	watches          []*watch
	watchLoopRunning bool
	waitErr          error     // last error of Waiter.Wait, or nil while it works
	lostWriteAt      time.Time // when a previously observed write was found missing
}

// snapshot is a state of the object that this client has observed.
type snapshot struct {
	version      Version
	state        *state    // immutable; nil if nothing was observed yet
	at           time.Time // when the response arrived
	asOf         time.Time // when the request was sent; for a notification, when the previous request was sent
	seq          uint64    // sequence number of the request; 0 for a notification
	staleThrough uint64    // requests up to this number may still return an older state
}

var (
	_ dcs.Store                = (*Store)(nil)
	_ storeinfo.HealthReporter = (*Store)(nil)
)

// Open returns a Store for cfg.Object. It does not access the object.
func Open(cfg Config) (*Store, error) {
	if cfg.Object == nil {
		return nil, errors.New("object store: Object is required")
	}
	ctx, cancel := context.WithCancel(context.Background())
	s := &Store{
		cfg:          cfg.defaults(),
		ctx:          ctx,
		cancel:       cancel,
		wake:         make(chan struct{}),
		observations: map[dcs.SessionID]observation{},
	}
	s.reader.serve = s.serveReads
	s.writer.serve = s.serveWrites
	s.poller.serve = s.serveReads
	return s, nil
}

// Get implements dcs.Store.
func (s *Store) Get(ctx context.Context, key string) (dcs.KV, error) {
	if err := dcs.ValidateKey(key); err != nil {
		return dcs.KV{}, err
	}
	return result(s, call{ctx: ctx, op: "get", on: key}, func(st *state) (dcs.KV, error) { return st.get(key) })
}

// List implements dcs.Store.
func (s *Store) List(ctx context.Context, prefix string) ([]dcs.KV, error) {
	if err := dcs.ValidatePrefix(prefix); err != nil {
		return nil, err
	}
	return result(s, call{ctx: ctx, op: "list", on: prefix}, func(st *state) ([]dcs.KV, error) { return st.list(prefix), nil })
}

// Commit implements dcs.Store.
func (s *Store) Commit(ctx context.Context, txn dcs.Txn) (dcs.Revision, error) {
	if err := txn.Validate(); err != nil {
		return 0, err
	}
	c := call{ctx: ctx, op: "commit", on: outcome.Keys(txn), writes: len(txn.Then) > 0}
	random := s.cfg.Random()
	return result(s, c, func(st *state) (dcs.Revision, error) { return st.commit(txn, random) })
}

// lostWriteWarningTime is how long Health keeps reporting a lost write.
const lostWriteWarningTime = time.Hour

// Health implements storeinfo.HealthReporter. It warns if the object is close to its size limit, if the
// object has lost a write, or if this client lacks permission to watch it.
func (s *Store) Health(ctx context.Context, _ string) (warnings []storeinfo.Warning, err error) {
	size, err := result(s, call{ctx: ctx, op: "check health of", on: s.cfg.Name}, func(st *state) (int, error) { return st.size, nil })
	if err != nil {
		return nil, err
	}
	if size >= s.cfg.MaxSize*3/4 {
		warnings = append(warnings, storeinfo.Warning{Code: "size", Text: fmt.Sprintf(
			"%s uses %d of %d kB, and writes will fail at the limit; remove any data that does not belong to the cluster", s.cfg.Name, size>>10, s.cfg.MaxSize>>10)})
	}
	s.mu.Lock()
	waitErr := s.waitErr
	lostWriteAt := s.lostWriteAt
	s.mu.Unlock()
	if !lostWriteAt.IsZero() && s.cfg.Clock.Since(lostWriteAt) < lostWriteWarningTime {
		warnings = append(warnings, storeinfo.Warning{Code: "lost-write", Text: fmt.Sprintf(
			"%s lost an acknowledged write: either it was restored from a backup, or it accepts conflicting concurrent writes, which could result in two leaders; test it with pghad check", s.cfg.Name)})
	}
	if errors.Is(waitErr, dcs.ErrDenied) {
		warnings = append(warnings, storeinfo.Warning{Code: "watch", Text: fmt.Sprintf(
			"this node has permission to read %s but not to watch it, so it sees changes up to %s late: %v", s.cfg.Name, s.cfg.Calm, waitErr)})
	}
	return warnings, nil
}

// Close implements dcs.Store.
func (s *Store) Close() error {
	s.mu.Lock()
	s.cancel()
	for _, w := range s.watches {
		w.end()
	}
	s.watches = nil
	s.mu.Unlock()
	s.wait.Wait()
	return nil
}

// jitter returns a random duration less than d.
func (s *Store) jitter(d time.Duration) time.Duration {
	if d <= 0 {
		return 0
	}
	return time.Duration(s.cfg.Random() % uint64(d)) //nolint:gosec // the result is less than d
}

// randomID returns a unique identifier.
func (s *Store) randomID() string { return fmt.Sprintf("%016x", s.cfg.Random()) }

// Exposure supplies the result of [dcs.Exposure].
func (s *Store) Exposure() error { return s.cfg.Exposure }
