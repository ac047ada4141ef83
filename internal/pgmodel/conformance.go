package pgmodel

import (
	"context"
	"embed"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/pg"
)

//go:embed testdata/conformance
var conformance embed.FS

const conformanceDir = "testdata/conformance"

// Factory creates the servers for one recipe (a conformance test script), with one empty host per
// name. It must register its cleanup with t.Cleanup.
type Factory func(t *testing.T, names []string) Servers

// An Option configures Run.
type Option func(*suite)

// RecordTo makes Run write the observed traces to dir. They become the reference that the model is
// tested against, so the factory must create real servers.
func RecordTo(dir string) Option { return func(s *suite) { s.record = dir } }

// AtOnce makes Run play n recipes concurrently, regardless of the number of CPUs. This helps with
// real servers, whose recipes spend most of their time waiting. If n is zero, the -parallel flag of
// go test applies.
func AtOnce(n int) Option { return func(s *suite) { s.atOnce = n } }

// Scripts makes Run play count random scripts instead of the recipes, using consecutive seeds
// starting at first. A seed determines the script, but the results on real servers also depend on
// timing. The only assertion is that the model can reproduce the results.
func Scripts(first uint64, count int) Option {
	return func(s *suite) { s.first, s.scripts = first, count }
}

// FullSize makes Run use full-scale loads and waits, which take a gigabyte and a minute.
func FullSize(full bool) Option { return func(s *suite) { s.full = full } }

// Run plays each recipe as a concurrent subtest. A subtest passes if the servers behave as the
// recipe expects and the model can reproduce the observed behavior. The recipes are the files in
// testdata/conformance; see the package documentation.
func Run(t *testing.T, factory Factory, options ...Option) {
	t.Helper()
	s := suite{factory: factory}
	for _, option := range options {
		option(&s)
	}
	recipes, err := s.recipes()
	require.NoError(t, err)
	if s.atOnce > 0 {
		s.playAtOnce(t, recipes)
		return
	}
	for _, r := range recipes {
		t.Run(r.name, func(t *testing.T) {
			t.Parallel()
			s.play(t, r)
		})
	}
}

type suite struct {
	factory Factory
	record  string
	full    bool
	atOnce  int
	first   uint64 // seed of the first random script
	scripts int
}

// recipes returns the random scripts if any were requested, and otherwise the recipes in testdata.
func (s suite) recipes() ([]*recipe, error) {
	if s.scripts == 0 {
		return loadRecipes()
	}
	recipes := make([]*recipe, s.scripts)
	for i := range recipes {
		r, err := drawScript(s.first + uint64(i))
		if err != nil {
			return nil, fmt.Errorf("generate random script: %w", err)
		}
		recipes[i] = r
	}
	return recipes, nil
}

// playAtOnce plays the recipes on goroutines of its own, because t.Parallel limits concurrency to
// the number of CPUs.
func (s suite) playAtOnce(t *testing.T, recipes []*recipe) {
	t.Helper()
	places := make(chan struct{}, s.atOnce)
	var running sync.WaitGroup
	for _, r := range recipes {
		places <- struct{}{}
		running.Go(func() {
			defer func() { <-places }()
			t.Run(r.name, func(t *testing.T) { s.play(t, r) })
		})
	}
	running.Wait()
}

func (s suite) play(t *testing.T, r *recipe) {
	t.Helper()
	servers := s.factory(t, r.names)
	if _, model := servers.(*modelServers); r.model && !model {
		t.Skip("model-only recipe: a real server cannot be forced into this scenario")
	}
	p := &player{recipe: r, servers: servers, full: s.full}
	err := p.run(t.Context(), nil)
	t.Logf("%s\n%s", r.title, p.transcript())
	if p.unsupported {
		t.Skip("the controller or the servers lack a feature that the recipe needs")
	}
	require.NoError(t, err)
	if s.record != "" {
		path := filepath.Join(s.record, r.name+".trace")
		require.NoError(t, os.WriteFile(path, []byte(p.trace().String()), 0o600))
	}
	if verdict := explain(p.trace(), nil, searchBudget); !verdict.allowed {
		t.Errorf("the model cannot reproduce the observed trace: %s", verdict)
	}
}

func loadRecipes() ([]*recipe, error) {
	files, err := conformance.ReadDir(conformanceDir)
	if err != nil {
		return nil, fmt.Errorf("list recipes: %w", err)
	}
	var recipes []*recipe
	for _, file := range files {
		name, isRecipe := strings.CutSuffix(file.Name(), ".txt")
		if !isRecipe {
			continue
		}
		text, err := conformance.ReadFile(conformanceDir + "/" + file.Name())
		if err != nil {
			return nil, fmt.Errorf("recipe %s: %w", name, err)
		}
		r, err := parseRecipe(name, string(text))
		if err != nil {
			return nil, fmt.Errorf("recipe %s: %w", name, err)
		}
		recipes = append(recipes, r)
	}
	return recipes, nil
}

// Servers provides the hosts for one recipe. All methods are called from a single goroutine. Only
// the methods of Time may wait for other servers.
type Servers interface {
	// Prepare initializes a new cluster on the first node and starts it as a primary with client
	// access enabled. Every other node becomes a standby that streams from it without a slot, using
	// the node name as application_name.
	Prepare(ctx context.Context) error
	// Control returns a node's controller.
	Control(node string) pg.Controller
	// Route returns the host and port that the first node uses to connect to the second node.
	Route(node, to string) pg.Upstream

	Time
	Faults
	Operator
	Clients
	Witness
}

// Time controls the passage of time. Simulated servers make progress only in these methods.
type Time interface {
	// Begin starts an operation that runs in the background while time passes.
	Begin(work func(ctx context.Context) error) Operation
	// Await lets time pass until done returns true. It returns false on timeout.
	Await(done func() bool) bool
	// Pass lets the duration d pass, stopping early if cond returns false.
	Pass(d time.Duration, cond func() bool)
}

// Operation is a background operation started by Time.Begin.
type Operation interface {
	Done() bool
	Err() error // valid once Done returns true
	Abort()     // cancels the operation's context
}

// Faults injects faults into servers, hosts, and the network between nodes.
type Faults interface {
	// Freeze suspends a process, like SIGSTOP. The process is one of "postmaster", "startup",
	// "receiver", "checkpointer", "sender NAME", or "backend SESSION". The model also accepts
	// "flush", which stands for every process that flushes WAL.
	Freeze(node, process string) error
	Thaw(node, process string) error
	// Kill sends SIGKILL to the postmaster or a backend.
	Kill(node, process string) error
	// Cut drops all traffic from one node to another. CutAfter does so once size bytes have
	// arrived. Heal removes all cuts.
	Cut(from, to string) error
	CutAfter(from, to string, size pg.LSN) error
	Heal() error
	// Expire closes the connections between two nodes, as if they had timed out.
	Expire(a, b string) error
	// FillDisk prevents a node from creating new WAL files.
	FillDisk(node string) error
	FreeDisk(node string) error
	// PowerOff kills all processes on the host and discards unflushed writes.
	PowerOff(node string) error
	// LoseDisk stops the server and deletes its data.
	LoseDisk(node string) error
	// WriteHistory writes a timeline history file.
	WriteHistory(node string, t pg.Timeline, h pg.History) error
	RemoveHistory(node string, t pg.Timeline) error
	// LeaveLock writes a stale postmaster.pid that names a process other than a server.
	LeaveLock(node string) error
	// Tear commits a row in a long WAL record on one node and delivers only the first part of the
	// record to the other. It then cuts traffic in that direction.
	Tear(row, from, to string) error
	// CrashPromotion promotes a standby and kills it with SIGKILL just before the given step:
	// "signal" (removing standby.signal), "history" (writing the history file), or "record"
	// (writing the end-of-recovery record).
	CrashPromotion(node, before string) error
}

// Operator performs administrative actions through SQL, bypassing the controller.
type Operator interface {
	SignalPromotion(node string) error // pg_promote(wait => false)
	SwitchWAL(node string) error       // pg_switch_wal
	Load(node string, size pg.LSN) error
	PauseReplay(node string) error
	ResumeReplay(node string) error
	// HoldReplay starts a query on a standby and writes a conflicting change on the primary, which
	// blocks replay.
	HoldReplay(node, primary string) error
	ReleaseReplay(node string) error
	DropSlot(node, slot string) error
	LimitSlots(node string, size pg.LSN) error // max_slot_wal_keep_size
	// Receive connects a WAL client that acknowledges everything, using name as its
	// application_name.
	Receive(node, name string) error
}

// Overflower is an optional interface of [Servers]. The recipes that need it are skipped without it.
type Overflower interface {
	// Overflow opens a transaction with more than 64 subtransactions on a primary, leaves it open,
	// and runs a checkpoint.
	Overflow(node string) error
}

// Limiter is an optional interface of [Servers]. The recipes that need it are skipped without it.
type Limiter interface {
	// SetLimit configures max_prepared_transactions for the next start of a server. It returns
	// errors.ErrUnsupported for PostgreSQL 13, whose standbys exit instead of pausing.
	SetLimit(node string, limit int) error
}

// Clients manages named client sessions.
type Clients interface {
	Connect(session, node string, options SessionOptions) error
	// Commit starts committing one row and returns without waiting for the outcome.
	Commit(session, row string) error
	Cancel(session string) error     // pg_cancel_backend
	Terminate(session string) error  // pg_terminate_backend
	Disconnect(session string) error // closes the client's connection
	GiveUp(session string) error     // cancels the context of the running statement
	Outcome(row string) Outcome
}

// SessionOptions holds per-session settings.
type SessionOptions struct {
	Level   Level         // synchronous_commit; empty means the server default
	Timeout time.Duration // statement_timeout
}

// Witness inspects state that controllers do not expose.
type Witness interface {
	// Rows returns the sorted names of all rows visible to a new session.
	Rows(node string) ([]string, error)
	// Admits returns nil if the node accepts a client connection.
	Admits(node string) error
	Receivers(node string) (int, error) // number of walreceivers, including connecting ones
	Copies(node string) (int, error)    // number of base backups being taken from the node
	HasHistory(node string, t pg.Timeline) (bool, error)
	Slot(node, slot string) (string, error) // "absent", "held", "lost"
}

// ErrNoAnswer indicates that a server neither responded nor rejected the connection.
var ErrNoAnswer = fmt.Errorf("%w: no response", ErrRefused)
