// Package routes measures the downtime and counts the failed requests on each route from an
// application to the primary. The benchmark and the demo use it.
package routes

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/test/workload"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pgxha"
)

// The load on each route.
const (
	Clients  = 20
	Interval = 200 * time.Millisecond // between the requests of one client
	Work     = 20 * time.Millisecond  // how long a transaction stays open
	Timeout  = 10 * time.Second       // for one request
)

// The names of the routes.
const (
	DSN       = "dsn"
	HAProxy   = "HAProxy"
	PgBouncer = "driven PgBouncer"
	Proxy     = "pghad proxy"
	GoPool    = "Go pool"
	GoHelper  = "Go helper"
)

// Route is one way for an application to reach the primary.
type Route struct {
	Name   string
	Conn   string   // connection string
	Agents []string // if set, the pool follows the primary with pgxha
}

// Set holds the routes to one cluster and the servers that they need.
type Set struct {
	Routes  []Route
	Skipped []error // why routes are missing

	stops   []func() error
	closing sync.WaitGroup // the pools of finished measurements
}

// AddHAProxy starts an HAProxy in front of a cluster. apiPorts maps node names to the ports of their
// health checks. The route is skipped if HAProxy is not installed.
func (s *Set) AddHAProxy(ctx context.Context, dir string, target workload.Target, apiPorts map[string]int) error {
	return s.addHAProxy(ctx, dir, target, apiPorts, "")
}

// addHAProxy is like AddHAProxy. If caFile is set, the clients and the health checks use TLS.
func (s *Set) addHAProxy(ctx context.Context, dir string, target workload.Target, apiPorts map[string]int, caFile string) error {
	proxy, err := testbed.NewHAProxy(target, apiPorts, filepath.Join(dir, "route-haproxy"))
	if errors.Is(err, testbed.ErrNoHAProxy) {
		s.Skipped = append(s.Skipped, err)
		return nil
	}
	if err != nil {
		return err
	}
	conn := connString(proxy.Target())
	if proxy.CAFile = caFile; caFile != "" {
		conn += " sslmode=verify-ca sslrootcert=" + caFile // the certificates do not name the proxy
	}
	s.stops = append(s.stops, proxy.Kill)
	s.Routes = append(s.Routes, Route{Name: HAProxy, Conn: conn})
	return proxy.Start(ctx)
}

// AddAll adds every route to a healthy pghad cluster. binary is the pghad executable. On a cluster
// from `pghad init`, the routes use TLS and the application's role, as the manual describes.
func (s *Set) AddAll(ctx context.Context, dir, binary string, c *testbed.Cluster) error {
	app, err := accessTo(ctx, dir, c)
	if err != nil {
		return err
	}
	s.Routes = append(s.Routes, Route{Name: DSN, Conn: app.dsn})
	if err := s.addHAProxy(ctx, dir, app.target, c.APIPorts(), app.caFile); err != nil {
		return err
	}
	if err := s.addProxy(ctx, dir, binary, app); err != nil {
		return err
	}
	pooler, err := testbed.NewPgBouncer(testbed.PgBouncerConfig{
		Dir: filepath.Join(dir, "route-pgbouncer"), User: app.target.User, Password: app.target.Password, Database: app.target.Database,
		CAFile: app.caFile, Binary: binary, Agents: app.agents,
	})
	switch {
	case errors.Is(err, testbed.ErrNoPgBouncer):
		s.Skipped = append(s.Skipped, err)
	case err != nil:
		return err
	default:
		s.stops = append(s.stops, pooler.Close)
		if err := pooler.StartDriven(ctx); err != nil {
			return err
		}
		// PgBouncer supports prepared statements only since 1.21.
		s.Routes = append(s.Routes, Route{Name: PgBouncer, Conn: pooler.Conn + " default_query_exec_mode=exec"})
	}
	s.Routes = append(s.Routes, Route{GoPool, app.pgx, app.agents}, Route{GoHelper, app.pgx, app.agents})
	return nil
}

func (s *Set) addProxy(ctx context.Context, dir, binary string, app access) error {
	proxy, err := testbed.NewAppProxy(binary, filepath.Join(dir, "route-proxy"), app.agents, app.caFile)
	if err != nil {
		return err
	}
	conn := "host=" + strings.Replace(proxy.Address, ":", " port=", 1) + login(app.target)
	if app.caFile != "" {
		conn += " sslmode=verify-full sslrootcert=" + app.caFile
	}
	s.stops, s.Routes = append(s.stops, proxy.Kill), append(s.Routes, Route{Name: Proxy, Conn: conn})
	return proxy.Start(ctx)
}

// Close stops the servers of the routes.
func (s *Set) Close() (err error) {
	defer s.closing.Wait()
	for _, stop := range s.stops {
		err = errors.Join(err, stop())
	}
	return err
}

// connString returns a connection string for the target's first node.
func connString(target workload.Target) string {
	return "host=" + target.Nodes[0].Host + " port=" + strconv.Itoa(target.Nodes[0].Port) + login(target)
}

func login(target workload.Target) string {
	return fmt.Sprintf(" user=%s password=%s dbname=%s sslmode=disable", target.User, target.Password, target.Database)
}

// Count summarizes the requests on one route during one event.
type Count struct {
	Route      string `json:"route"`
	Requests   int    `json:"requests"`
	Failed     int    `json:"failed"`
	LongestMS  int64  `json:"longest_ms"` // the duration of the slowest request
	OutageMS   int64  `json:"outage_ms"`  // the longest time in which no client committed
	FirstError string `json:"first_error,omitempty"`
}

// Measure runs clients on all routes at once, calls event, and waits until every client has
// committed a transaction that it began afterward. The clients do not retry.
func (s *Set) Measure(ctx context.Context, event func() error) ([]Count, error) {
	var apps []*application
	defer func() {
		for _, app := range apps {
			app.cancel()
			app.clients.Wait()
			// Closing a connection to a failed host blocks until the caller repairs the host.
			s.closing.Go(app.close)
		}
	}()
	for _, route := range s.Routes {
		app, err := start(ctx, route)
		if err != nil {
			return nil, fmt.Errorf("route %s: %w", route.Name, err)
		}
		apps = append(apps, app)
	}
	awaitCommits := func() error {
		since := time.Now()
		return testbed.Until(ctx, Interval/4, "all clients to commit", func(context.Context) (err error) {
			for _, app := range apps {
				err = errors.Join(err, app.committedSince(since))
			}
			return err
		})
	}
	if err := awaitCommits(); err != nil {
		return nil, err
	}
	for _, app := range apps {
		app.takeCount() // discard the warm-up
	}
	if err := event(); err != nil {
		return nil, err
	}
	if err := awaitCommits(); err != nil {
		return nil, err
	}
	var counts []Count
	for _, app := range apps {
		counts = append(counts, app.takeCount())
	}
	return counts, nil
}

// application is the clients of one route and their shared pool.
type application struct {
	name    string
	pool    *pgxpool.Pool
	cluster *pgxha.Cluster // nil unless the route uses pgxha
	cancel  context.CancelFunc
	clients sync.WaitGroup

	mu         sync.Mutex // guards the fields below
	count      Count
	committed  [Clients]time.Time // when each client began its last successful request
	lastCommit time.Time          // when the last successful request of any client ended
}

func start(ctx context.Context, route Route) (*application, error) {
	cfg, err := pgxpool.ParseConfig(route.Conn)
	if err != nil {
		return nil, err
	}
	cfg.MaxConns = Clients
	if err := imitateLibpq(cfg); err != nil {
		return nil, err
	}
	app := &application{name: route.Name}
	if route.Agents != nil {
		if app.cluster, err = pgxha.Follow(cfg, pgxha.Config{Agents: route.Agents, Logger: slog.New(slog.DiscardHandler)}); err != nil {
			return nil, err
		}
	}
	ctx, app.cancel = context.WithCancel(ctx)
	if app.pool, err = pgxpool.NewWithConfig(ctx, cfg); err == nil {
		err = testbed.Until(ctx, Interval, "the route to reach the primary", func(ctx context.Context) error {
			defer app.pool.Reset() // until its first health checks, HAProxy also routes to replicas
			_, err := app.pool.Exec(ctx, "CREATE TABLE IF NOT EXISTS pghad_routes (route text)")
			return err
		})
	}
	if err != nil {
		app.cancel()
		app.close()
		return nil, err
	}
	for i := range Clients {
		app.clients.Go(func() {
			for pause := Interval * time.Duration(i+1) / Clients; timectx.Pause(ctx, pause) == nil; pause = Interval {
				began := time.Now()
				app.record(i, began, app.request(ctx))
			}
		})
	}
	return app, nil
}

// request runs one transaction.
func (a *application) request(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	work := func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, "INSERT INTO pghad_routes VALUES ($1)", a.name); err != nil {
			return err
		}
		return timectx.Pause(ctx, Work)
	}
	if a.name == GoHelper {
		_, err = a.cluster.Write(ctx, a.pool, pgx.TxOptions{}, work)
		return err
	}
	return pgx.BeginFunc(ctx, a.pool, work)
}

func (a *application) record(client int, began time.Time, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.count.Requests++
	a.count.LongestMS = max(a.count.LongestMS, time.Since(began).Milliseconds())
	if err == nil {
		now := time.Now()
		if !a.lastCommit.IsZero() {
			a.count.OutageMS = max(a.count.OutageMS, now.Sub(a.lastCommit).Milliseconds())
		}
		a.committed[client], a.lastCommit = began, now
	} else if a.count.Failed++; a.count.FirstError == "" {
		a.count.FirstError = err.Error()
	}
}

func (a *application) committedSince(since time.Time) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, at := range a.committed {
		if at.Before(since) {
			return fmt.Errorf("route %s has not recovered; its first error was %q", a.name, a.count.FirstError)
		}
	}
	return nil
}

// takeCount returns the count and resets it.
func (a *application) takeCount() (count Count) {
	a.mu.Lock()
	defer a.mu.Unlock()
	count, a.count = a.count, Count{}
	count.Route = a.name
	return count
}

func (a *application) close() {
	if a.pool != nil {
		a.pool.Close()
	}
	if a.cluster != nil {
		a.cluster.Close()
	}
}
