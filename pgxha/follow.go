package pgxha

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/pghad/pghad/internal/watch"
)

// Config holds the optional settings of [Follow]. The zero value suits a cluster that was created
// by "pghad init".
type Config struct {
	// Agents lists the URLs of the agents' REST APIs. The default is port 8008 on each host of the
	// connection string, with HTTPS unless the connection string disables TLS. The pool connects to
	// the address that the agents report, so use HTTPS on an untrusted network.
	Agents []string
	// AgentTLS configures HTTPS for the agents. The default is the TLS configuration of the
	// connection string.
	AgentTLS *tls.Config
	// HostTimeout is the time after which a connection to an unresponsive host fails, even if the
	// agents report no new primary. It does not limit the duration of a query. On Linux, it also
	// applies while the server does not read the data that is being sent to it, as in a COPY that
	// waits for a lock. The default is 5 seconds, and the minimum is 2 seconds.
	HostTimeout time.Duration
	// Logger receives changes of the primary, problems with the agents, and the outcomes of
	// unanswered commits. The default is [slog.Default].
	Logger *slog.Logger
}

const (
	defaultHostTimeout = 5 * time.Second
	minHostTimeout     = 2 * time.Second

	// startupWait is how long a new pool waits for the first report before it connects unguided.
	startupWait = 500 * time.Millisecond

	// loginTimeout replaces a shorter connect_timeout, whose purpose is to skip a dead host. Once the
	// socket to the primary is open there is no other host to try, and logins are slow when all
	// clients reconnect at once.
	loginTimeout = 30 * time.Second

	pollInterval = 20 * time.Millisecond
)

var errClosed = errors.New("pgxha: cluster is closed")

// Cluster tracks the primary and the replicas for a pool. It is safe for concurrent use.
type Cluster struct {
	log         *slog.Logger
	hostTimeout time.Duration
	base        *pgxpool.Config // the configuration before Follow installed its hooks
	roots       *rootCertificates

	state    atomic.Pointer[state]
	sessions sync.Map // the open *socket values of the primary pool
	inUse    sync.Map // the start time of each checkout (by *pgx.Conn) and login (by *dialer)
	counters counters
	turn     atomic.Uint64 // distributes reads over the replicas

	lifetime context.Context // canceled by Close
	stop     func()
	running  sync.WaitGroup
}

// state is an immutable snapshot of the cluster.
type state struct {
	view     watch.View
	since    time.Time       // when the primary entered its current state
	primary  context.Context // canceled when another server becomes the primary
	replicas []*replica
	unguided bool // no agent responds, so the pool has to find the primary itself
	closed   bool
	changed  chan struct{} // closed when the snapshot is replaced
}

// Follow modifies pool so that a [pgxpool.Pool] created from it connects to the current primary.
// Call it after all other changes to the configuration; existing hooks keep working. It does not
// wait for the cluster.
//
// While the primary is draining or unavailable, acquiring a connection blocks until a primary
// accepts connections or the caller's context ends. Connections to a former primary are closed as
// soon as its successor is known. If no agent reports an open primary, Follow checks the servers
// with connections of its own. If no agent responds, or the agents are too old to report the
// primary, the pool tries the hosts of the connection string in order, as it does without Follow.
//
// With sslmode=verify-full, new connections read the file sslrootcert again, unless the application
// has changed the root certificates of the configuration.
//
// The pool must connect to PostgreSQL directly, not through a connection pooler.
func Follow(pool *pgxpool.Config, cfg Config) (*Cluster, error) {
	if pool == nil || pool.ConnConfig == nil {
		return nil, errors.New("pgxha: the pool configuration must come from pgxpool.ParseConfig")
	}
	if cfg.HostTimeout != 0 && cfg.HostTimeout < minHostTimeout {
		return nil, fmt.Errorf("pgxha: invalid HostTimeout %s: the minimum is %s", cfg.HostTimeout, minHostTimeout)
	}
	c := &Cluster{
		log:         cmp.Or(cfg.Logger, slog.Default()), //nolint:forbidigo // the documented default
		hostTimeout: cmp.Or(cfg.HostTimeout, defaultHostTimeout),
		base:        pool.Copy(),
		roots:       newRootCertificates(pool.ConnString()),
	}

	var hosts, servers []string
	encryption := cfg.AgentTLS
	for _, target := range targets(&pool.ConnConfig.Config) {
		if network, _ := pgconn.NetworkAddress(target.Host, target.Port); network != "tcp" {
			return nil, fmt.Errorf("pgxha: host %s is a Unix socket; use the connection string from pghad dsn", target.Host)
		}
		if !slices.Contains(hosts, target.Host) {
			hosts = append(hosts, target.Host)
		}
		servers = append(servers, net.JoinHostPort(target.Host, strconv.Itoa(int(target.Port))))
		encryption = cmp.Or(encryption, target.TLSConfig)
	}
	if len(cfg.Agents) == 0 {
		cfg.Agents = watch.URLs(hosts, encryption != nil)
	}
	encryption = encryption.Clone()
	agentTLS := func() *tls.Config {
		current := encryption.Clone()
		if cfg.AgentTLS == nil {
			c.roots.reread()
			c.roots.apply(current)
		}
		return current
	}
	c.state.Store(&state{changed: make(chan struct{})})
	watcher, err := watch.Start(watch.Config{
		URLs:    cfg.Agents,
		TLS:     agentTLS,
		Dial:    pool.ConnConfig.DialFunc,
		Login:   c.login,
		Servers: servers,
		Drain:   c.drain,
		Logger:  c.log,
	})
	if err != nil {
		return nil, fmt.Errorf("pgxha: %w", err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	c.lifetime = ctx
	c.stop = sync.OnceFunc(func() {
		cancel()
		c.running.Wait()
		watcher.Close()
	})
	c.running.Go(func() { c.track(ctx, watcher) })

	pool.BeforeConnect = c.beforeConnect
	pool.AfterConnect = c.afterConnect
	pool.PrepareConn = c.prepareConn
	pool.ConnConfig.Tracer = c.newPoolTracer(pool.ConnConfig.Tracer)
	return c, nil
}

// Close stops tracking the cluster and closes all connections to it. Close the pool first.
func (c *Cluster) Close() { c.stop() }

// track publishes a new state for each change that the watcher reports, until ctx ends.
func (c *Cluster) track(ctx context.Context, watcher *watch.Watcher) {
	primary, retire := context.WithCancel(ctx)
	starting := time.After(startupWait)
	for ctx.Err() == nil {
		old := c.state.Load()
		next := &state{view: watcher.View(), since: old.since, changed: make(chan struct{})}
		next.unguided = next.view.Err != nil && starting == nil
		if next.view.Primary.State != old.view.Primary.State {
			next.since = time.Now()
		}
		retireOld := func() {}
		was := old.view.Primary
		addressChanged := was.Address != "" && was.Address != next.view.Primary.Address
		// An open primary without a node name may be the same server under another host name.
		mayBeSameServer := was.Node == "" && was.State == watch.Open
		if addressChanged && !mayBeSameServer {
			c.counters.primaryChanges.Add(1)
			retireOld = retire
			primary, retire = context.WithCancel(ctx) //nolint:fatcontext // derived from ctx, not nested
		}
		next.primary = primary
		next.replicas = c.updateReplicas(ctx, old.replicas, next.view.Replicas)
		c.state.Store(next)
		close(old.changed)
		retireOld()
		select {
		case <-next.view.Changed:
		case <-starting:
			starting = nil
		case <-ctx.Done():
		}
	}
	retire()
	old := c.state.Swap(&state{closed: true})
	close(old.changed)
	c.updateReplicas(ctx, old.replicas, nil)
}

// beforeConnect is the pool's BeforeConnect hook. It directs the new connection to the primary.
//
// The pool passes a failed connection attempt on to a query, and a server can die shortly before
// the agents report it. The hook therefore opens the socket itself, and retries until it succeeds.
func (c *Cluster) beforeConnect(ctx context.Context, cfg *pgx.ConnConfig) error {
	if tracer, ok := cfg.Tracer.(*poolTracer); ok {
		cfg.Tracer = tracer.application
	}
	if err := c.configure(ctx, cfg); err != nil {
		return err
	}
	c.forgetOldUses()
	if cfg.ValidateConnect == nil {
		cfg.ValidateConnect = pgconn.ValidateConnectTargetSessionAttrsPrimary
	}
	var (
		epoch    uint64
		deadline time.Time
	)
	for {
		d := &dialer{dial: cfg.DialFunc, timeout: c.hostTimeout, sessions: &c.sessions}
		s, err := c.admit(ctx, d)
		if err != nil {
			return err
		}
		d.server = s.primary //nolint:fatcontext // not derived from ctx
		d.epoch = s.view.Epoch
		if s.unguided {
			d.server = c.lifetime // The connection may reach a newer primary than the known one.
			d.install(&cfg.Config)
			return nil
		}
		if deadline.IsZero() || epoch != s.view.Epoch {
			epoch = s.view.Epoch
			deadline = time.Now().Add(c.hostTimeout)
		}
		if err = d.connect(ctx, &cfg.Config, s.view.Primary.Address); err == nil {
			cfg.ConnectTimeout = max(cfg.ConnectTimeout, loginTimeout)
			return nil
		}
		c.inUse.Delete(d)
		if time.Now().After(deadline) && c.state.Load().view.Primary == s.view.Primary {
			return fmt.Errorf("pgxha: could not connect to primary %s: %w", s.view.Primary.Node, err)
		}
		if !sleep(ctx, pollInterval) {
			return err
		}
	}
}

// login implements watch.Config.Login with the pool's credentials.
func (c *Cluster) login(ctx context.Context, address string) (watch.Session, error) {
	cfg := c.base.ConnConfig.Copy()
	if err := c.configure(ctx, cfg); err != nil {
		return nil, err
	}
	cfg.ValidateConnect = pgconn.ValidateConnectTargetSessionAttrsPrimary
	d := &dialer{dial: cfg.DialFunc, timeout: c.hostTimeout, server: context.WithoutCancel(ctx)}
	if err := d.connect(ctx, &cfg.Config, address); err != nil {
		return nil, err
	}
	conn, err := pgconn.ConnectConfig(ctx, &cfg.Config)
	if errors.Is(err, pgconn.ErrStandbyConnection) {
		return nil, watch.ErrStandby
	} else if err != nil {
		return nil, err
	}
	return conn, nil
}

// configure runs the application's BeforeConnect hook and adds the settings that every connection
// needs. With the keepalives, the server rolls back a transaction that the client abandoned during
// a network outage, whose locks would otherwise block the retry for hours.
func (c *Cluster) configure(ctx context.Context, cfg *pgx.ConnConfig) error {
	c.roots.reread()
	for _, target := range targets(&cfg.Config) {
		c.roots.apply(target.TLSConfig) // cfg is the connection's own copy.
	}
	if c.base.BeforeConnect != nil {
		if err := c.base.BeforeConnect(ctx, cfg); err != nil {
			return err
		}
	}
	seconds := strconv.Itoa(int(c.hostTimeout.Seconds()))
	if cfg.RuntimeParams == nil {
		cfg.RuntimeParams = map[string]string{}
	}
	for name, value := range map[string]string{"tcp_keepalives_idle": seconds, "tcp_keepalives_interval": "1", "tcp_keepalives_count": "5"} {
		cfg.RuntimeParams[name] = cmp.Or(cfg.RuntimeParams[name], value)
	}
	return nil
}

// sleep waits for d. It returns false if ctx ends first.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}
