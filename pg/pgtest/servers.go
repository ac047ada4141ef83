//go:build unix

package pgtest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/pghad/pghad/internal/pgmodel"
	"github.com/pghad/pghad/pg"
)

// realServers is a set of local PostgreSQL servers that are connected through links that can be
// cut.
type realServers struct {
	t     *testing.T
	names []string
	nodes map[string]*node
	links map[string]*link // keyed by "from>to", for the connections that from opens

	frozen  map[string]int // PIDs, keyed by node and process
	holders map[string]*client
	clients map[string]*client

	mu       sync.Mutex
	outcomes map[string]pgmodel.Outcome // by row
}

func (s *realServers) close() {
	for _, l := range s.links {
		l.close()
	}
	for _, c := range s.clients {
		c.close()
	}
	for _, c := range s.holders {
		c.close()
	}
}

// Prepare implements pgmodel.Servers.
func (s *realServers) Prepare(ctx context.Context) error {
	a := s.nodes[s.names[0]]
	if err := a.StartPrimary(ctx, unlimitedLease{}, pg.SyncSetting{}); err != nil {
		return err
	}
	if err := a.OpenGate(ctx); err != nil {
		return err
	}
	results := make(chan error, len(s.names))
	for _, name := range s.names[1:] {
		go func() {
			up := s.Route(name, s.names[0])
			up.Name = name
			results <- s.nodes[name].StartStandby(ctx, up)
		}()
	}
	var err error
	for range s.names[1:] {
		err = errors.Join(err, <-results)
	}
	if err != nil {
		return err
	}
	stream := func() bool {
		streaming := 0
		for _, sender := range a.status().Senders {
			if sender.State == "streaming" && sender.Replay >= a.status().Flushed {
				streaming++
			}
		}
		return streaming == len(s.names)-1
	}
	if !s.Await(stream) {
		return errors.New("standbys are not streaming")
	}
	return nil
}

// Control implements pgmodel.Servers.
func (s *realServers) Control(node string) pg.Controller { return s.nodes[node].Controller }

// Route implements pgmodel.Servers.
func (s *realServers) Route(from, to string) pg.Upstream {
	port := s.nodes[to].host.Port
	if l := s.links[from+">"+to]; l != nil {
		port = l.port
	}
	return pg.Upstream{Host: "127.0.0.1", Port: port}
}

// recipeTimeout is how long to wait for an expected observation.
const recipeTimeout = 30 * time.Second

// responseTimeout is how long to wait before a server counts as unresponsive. Opening a session can
// take seconds on a busy host.
const responseTimeout = 10 * time.Second

// Await implements pgmodel.Time.
func (s *realServers) Await(done func() bool) bool {
	// Back off, because every check makes the server fork a backend.
	pause := 2 * time.Millisecond
	for end := time.Now().Add(recipeTimeout); time.Now().Before(end); time.Sleep(pause) {
		if done() {
			return true
		}
		pause = min(pause*3/2, 100*time.Millisecond)
	}
	return false
}

// Pass implements pgmodel.Time.
func (s *realServers) Pass(d time.Duration, look func() bool) {
	for end := time.Now().Add(d); look(); {
		left := time.Until(end)
		if left <= 0 {
			return
		}
		time.Sleep(min(left, 50*time.Millisecond))
	}
}

// operation is a background operation of a recipe.
type operation struct {
	cancel context.CancelFunc
	done   chan struct{}
	err    error
}

// Begin implements pgmodel.Time.
func (s *realServers) Begin(work func(ctx context.Context) error) pgmodel.Operation {
	o := &operation{done: make(chan struct{})}
	var ctx context.Context
	ctx, o.cancel = context.WithCancel(context.Background())
	go func() {
		defer close(o.done)
		o.err = work(ctx)
	}()
	s.t.Cleanup(func() {
		o.cancel()
		<-o.done
	})
	return o
}

func (o *operation) Done() bool {
	select {
	case <-o.done:
		return true
	default:
		return false
	}
}

func (o *operation) Err() error { return o.err }

func (o *operation) Abort() { o.cancel() }

// query runs a statement as the superuser in a new session.
func (s *realServers) query(node, statement string) ([][]string, error) {
	ctx, cancel := context.WithTimeout(s.t.Context(), responseTimeout)
	defer cancel()
	n := s.nodes[node]
	c, err := dial(ctx, n, "postgres", map[string]string{"synchronous_commit": "local"})
	if err != nil {
		return nil, refusal(err)
	}
	defer c.close()
	results, err := c.conn.Exec(ctx, statement).ReadAll()
	if err != nil {
		return nil, refusal(err)
	}
	var rows [][]string
	for _, values := range results[len(results)-1].Rows {
		var row []string
		for _, value := range values {
			row = append(row, string(value))
		}
		rows = append(rows, row)
	}
	return rows, nil
}

// refusal classifies an error as either pgmodel.ErrNoAnswer or pgmodel.ErrRefused.
func refusal(err error) error {
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("%w: %w", pgmodel.ErrNoAnswer, err)
	}
	return fmt.Errorf("%w: %w", pgmodel.ErrRefused, err)
}

// one runs a query and returns its first value.
func (s *realServers) one(node, statement string) (string, error) {
	rows, err := s.query(node, statement)
	if err != nil || len(rows) == 0 {
		return "", err
	}
	return rows[0][0], nil
}

// Rows implements pgmodel.Witness.
func (s *realServers) Rows(node string) ([]string, error) {
	rows, err := s.query(node, "SELECT id FROM rows ORDER BY 1")
	ids := make([]string, len(rows))
	for i, row := range rows {
		ids[i] = row[0]
	}
	return ids, err
}

// Receivers implements pgmodel.Witness.
func (s *realServers) Receivers(node string) (int, error) {
	n, err := s.one(node, "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'walreceiver'")
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(n)
}

// Copies implements pgmodel.Witness.
func (s *realServers) Copies(node string) (int, error) {
	n, err := s.one(node, "SELECT count(*) FROM pg_stat_progress_basebackup")
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(n)
}

// HasHistory implements pgmodel.Witness.
func (s *realServers) HasHistory(node string, t pg.Timeline) (bool, error) {
	_, err := os.Stat(s.historyPath(node, t))
	if errors.Is(err, os.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

func (s *realServers) historyPath(node string, t pg.Timeline) string {
	return s.nodes[node].walFile(t.Hex() + ".history")
}

// Slot implements pgmodel.Witness.
func (s *realServers) Slot(node, slot string) (string, error) {
	state, err := s.one(node, "SELECT wal_status FROM pg_replication_slots WHERE slot_name = '"+slot+"'")
	switch {
	case err != nil:
		return "", err
	case state == "":
		return "absent", nil
	case state == "lost":
		return "lost", nil
	}
	return "held", nil
}

// walDir returns the WAL directory of a server.
func (s *realServers) walDir(node string) string {
	return filepath.Join(s.nodes[node].host.DataDir, "pg_wal")
}
