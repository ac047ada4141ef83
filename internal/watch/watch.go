// Package watch tracks the primary of a cluster on behalf of a client, such as a connection pool or
// the PgBouncer driver. It long-polls every agent and merges their reports into a [View].
//
// The report with the highest term wins, and within a term the primary's own report takes
// precedence over those of the other nodes. PostgreSQL can outlive its agent, and a client may reach
// a server but not its agent. Unless a primary reports that it is open or draining, the Watcher
// therefore checks the servers directly.
//
// A check without a login cannot tell a primary from a standby. The Watcher relies on it only for the
// last reported primary, and only if an agent vouches for that server, or if the server has not been
// seen to stop since it was open. The view is then marked as unverified.
//
// If the cluster is one of two sites, the Watcher polls the agents of both, and uses the reports of the
// site that was promoted last.
//
// The view is advisory. Fencing on the servers, not this package, prevents writes to a former
// primary. The package imports only the standard library, because applications link it.
package watch

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
)

// defaultPort is the default port of an agent's REST API.
const defaultPort = "8008"

// ErrClosed is returned by Await after Close.
var ErrClosed = errors.New("the watcher is closed")

// errNoResponse is the error of an agent whose first poll has not finished.
var errNoResponse = errors.New("no response yet")

// Config configures a Watcher. Only URLs is required.
type Config struct {
	// URLs lists one or more agents, such as https://10.0.0.11:8008. The others are discovered.
	URLs []string
	// TLS returns the configuration for each new connection to an https URL. Its ServerName and
	// NextProtos are ignored. If TLS or its result is nil, the system's root certificates are trusted.
	TLS func() *tls.Config
	// Dial connects to agents and to the servers' ports. The default is net.Dialer.DialContext.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	// Login opens a session on the server at address, or returns ErrStandby. If Login is nil or fails
	// for another reason, the Watcher can check only whether the last known primary is still running.
	Login func(ctx context.Context, address string) (Session, error)
	// Servers lists the host:port addresses that are checked in addition to the reported ones.
	Servers []string
	// Drain is called when the primary reports that it is draining. It returns when the client has
	// stopped using the server, or when ctx ends. The Watcher then confirms the notice to the agent.
	Drain func(ctx context.Context)
	// Memory is the last value that an earlier Watcher with the same URLs has passed to Save.
	Memory Memory
	// Save is called when the memory has changed. Calls do not overlap.
	Save   func(Memory)
	Logger *slog.Logger // nil disables logging
}

// URLs returns the default URLs of the agents on the given hosts, without duplicates.
func URLs(hosts []string, encrypted bool) []string {
	scheme := "http://"
	if encrypted {
		scheme = "https://"
	}
	var urls []string
	for _, host := range hosts {
		if u := scheme + net.JoinHostPort(host, defaultPort); !slices.Contains(urls, u) {
			urls = append(urls, u)
		}
	}
	return urls
}

// URLsLike returns the URLs of the agents on other hosts that have the scheme and port of the given one.
func URLsLike(agent string, hosts []string) []string {
	urls := []string{}
	u, err := url.Parse(agent)
	if err != nil || u.Port() == "" {
		return urls
	}
	for _, host := range hosts {
		urls = append(urls, u.Scheme+"://"+net.JoinHostPort(host, u.Port()))
	}
	return urls
}

// View is a snapshot of the cluster. The caller must not modify it.
type View struct {
	// Primary is the current primary. While there is none, it is the last known one, with the state
	// Closed. Its address is empty until a primary is known. A primary that was found by a direct check
	// has the last reported term, and has no node name unless its agent has responded before.
	Primary Server
	// Unverified is true if Primary is open only because its port responds. Neither its agent nor a
	// login has confirmed its role.
	Unverified bool
	// Epoch increases each time a primary becomes open, including the same server after a restart.
	// Connections from an earlier epoch may have been terminated.
	Epoch uint64
	// Replicas lists the reachable replicas that are open, sorted by node name.
	Replicas []Server
	// Err explains why no agent responds. It is nil if any agent does.
	Err error
	// Changed is closed when the view is outdated.
	Changed <-chan struct{}
}

// Problem explains why the primary is not open. It returns "" if it is.
func (v View) Problem() string {
	p := v.Primary
	switch {
	case p.State == Open:
		return ""
	case p.State == Draining:
		return "the primary at " + p.Address + " is about to stop"
	case v.Err != nil && p.Address == "":
		return "no primary is known, and no agent responds: " + v.Err.Error()
	case v.Err != nil:
		return "the last primary at " + p.Address + " has stopped or does not respond, and no agent responds: " + v.Err.Error()
	case p.Address == "":
		return "the agents report no primary"
	}
	return "the last primary at " + p.Address + " does not accept connections, and the agents report no other"
}

// Watcher maintains a View. It is safe for concurrent use.
type Watcher struct {
	cfg       Config
	encrypted bool            // all configured URLs use https, so discovered ones must as well
	lifetime  context.Context // canceled by Close
	cancel    context.CancelFunc
	tasks     sync.WaitGroup
	view      atomic.Pointer[View]
	unsaved   chan Memory // holds the latest memory until it is saved

	mu       sync.Mutex        // guards the fields below and all agents; never held while blocking
	agents   map[string]*agent // by URL
	cluster  string            // the cluster name in the first report, until chooseSite changes it
	site     pairing           // what that cluster has reported about its two sites
	reported Server            // the primary according to the best report so far
	draining bool              // the primary's last own report was Draining, and it is not probed yet
	steady   bool              // the reported primary was open, and has not been seen to stop or to be replaced
	starting bool              // no agent has reported a primary, and the first polls have not all finished
	known    []string          // see Memory.Agents
	memory   Memory            // the latest one
	probes   map[string]*probe // by address
	changed  chan struct{}     // the Changed channel of the current view
}

// agent holds the result of the most recent poll of one agent.
type agent struct {
	stop   context.CancelFunc
	report Report // valid if err is nil
	err    error

	// These are from the last valid report.
	server  Server
	cluster string
}

// Start validates cfg and starts polling in the background. The caller must call Close.
func Start(cfg Config) (*Watcher, error) {
	if len(cfg.URLs) == 0 {
		return nil, errors.New("at least one agent URL is required, such as https://10.0.0.11:8008")
	}
	if cfg.Dial == nil {
		cfg.Dial = new(net.Dialer).DialContext
	}
	if cfg.TLS == nil {
		cfg.TLS = func() *tls.Config { return nil }
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	cfg.URLs = slices.Clone(cfg.URLs)
	w := &Watcher{
		cfg:       cfg,
		encrypted: true,
		agents:    map[string]*agent{},
		probes:    map[string]*probe{},
		starting:  true,
		unsaved:   make(chan Memory, 1),
		changed:   make(chan struct{}),
	}
	for i, text := range cfg.URLs {
		if !validURL(text) {
			return nil, fmt.Errorf("invalid agent URL %q: use the form https://10.0.0.11:8008 or http://10.0.0.11:8008", text)
		}
		cfg.URLs[i] = strings.TrimSuffix(text, "/")
		w.encrypted = w.encrypted && strings.HasPrefix(text, "https:")
	}
	w.lifetime, w.cancel = context.WithCancel(context.Background())
	w.view.Store(&View{})
	w.restore(cfg.Memory)
	if cfg.Save != nil {
		w.tasks.Go(func() { w.save(w.lifetime) })
	}
	w.update(func() {})
	return w, nil
}

func validURL(text string) bool {
	u, err := url.Parse(text)
	if err != nil {
		return false
	}
	isHTTP := u.Scheme == "http" || u.Scheme == "https"
	onlySchemeAndHost := u.Scheme+"://"+u.Host == strings.TrimSuffix(text, "/")
	return isHTTP && u.Hostname() != "" && onlySchemeAndHost
}

// Close stops polling and waits for the Watcher's goroutines.
func (w *Watcher) Close() {
	w.mu.Lock() // update starts no goroutine after this
	w.cancel()
	w.mu.Unlock()
	w.tasks.Wait()
}

// View returns the current view without blocking.
func (w *Watcher) View() View { return *w.view.Load() }

// Await returns the first view in which the primary is open. If ctx ends first, the error wraps its
// cause and View.Err.
func (w *Watcher) Await(ctx context.Context) (View, error) {
	for {
		v := w.View()
		switch {
		case w.lifetime.Err() != nil:
			return v, ErrClosed
		case v.Primary.State == Open:
			return v, nil
		case ctx.Err() != nil && v.Err != nil:
			return v, fmt.Errorf("%w while waiting for a primary: %w", context.Cause(ctx), v.Err)
		case ctx.Err() != nil:
			return v, fmt.Errorf("%w while waiting for a primary to accept connections", context.Cause(ctx))
		}
		select {
		case <-v.Changed:
		case <-ctx.Done():
		case <-w.lifetime.Done():
		}
	}
}

// update calls change with the mutex held, and publishes the resulting view.
func (w *Watcher) update(change func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.lifetime.Err() != nil {
		return
	}
	change()
	reports, err := w.reports()
	if len(reports) == 0 && err == nil {
		err = errNoResponse
	}
	w.chooseSite(reports)
	w.discover(reports)
	reports = slices.DeleteFunc(reports, func(r Report) bool { return w.isOtherSite(r.Cluster) })
	old := w.View()
	next := View{Primary: w.primary(reports), Epoch: old.Epoch, Err: err}
	next.Unverified = w.isUnverified(next.Primary)
	if next.Unverified && !old.Unverified {
		w.cfg.Logger.WarnContext(w.lifetime, "using the last known primary, although its role could not be verified", "address", next.Primary.Address)
	}
	w.memorize()
	for _, r := range reports {
		if r.Role == RoleReplica && r.State == Open && r.Address != "" {
			next.Replicas = append(next.Replicas, r.Server)
		}
	}
	slices.SortFunc(next.Replicas, func(a, b Server) int { return strings.Compare(a.Node, b.Node) })
	next.Replicas = slices.CompactFunc(next.Replicas, func(a, b Server) bool { return a.Node == b.Node }) // an agent can have two URLs
	sameServers := next.Primary == old.Primary && next.Unverified == old.Unverified && slices.Equal(next.Replicas, old.Replicas)
	if sameServers && fmt.Sprint(next.Err) == fmt.Sprint(old.Err) {
		return
	}
	if next.Primary.State == Open && next.Primary != old.Primary {
		next.Epoch++
	}
	outdated := w.changed
	w.changed = make(chan struct{})
	next.Changed = w.changed
	w.view.Store(&next)
	close(outdated)
}

// checkCluster verifies that a report is from the cluster that the Watcher follows, or from its other
// site. The first report determines that cluster. However, a remembered address may have been given to
// another cluster, and only a configured agent can overrule the memory.
func (w *Watcher) checkCluster(base string, r Report) error {
	name := r.Cluster
	// After a restart, the former primary site may be the first to respond.
	isRememberedPair := name == w.site.Other && (r.names(w.memory.Cluster) || r.lacksRecords())
	if w.cluster == "" && isRememberedPair {
		w.cluster = w.memory.Cluster
	}
	expected := w.cluster
	if expected == "" && !slices.Contains(w.cfg.URLs, base) {
		expected = w.memory.Cluster
	}
	switch {
	case name == "", w.cluster != "" && name == w.site.Other:
		return nil
	case expected != "" && name != expected:
		return fmt.Errorf("the agent belongs to cluster %q, not %q", name, expected)
	case w.memory.Cluster != "" && name != w.memory.Cluster:
		w.restore(Memory{})
	}
	w.cluster = name
	return nil
}

// reports returns the reports of the agents that respond. If there are none, it returns the errors.
func (w *Watcher) reports() ([]Report, error) {
	var (
		reports []Report
		errs    []error
	)
	for _, u := range slices.Sorted(maps.Keys(w.agents)) {
		if a := w.agents[u]; a.err == nil {
			reports = append(reports, a.report)
		} else {
			errs = append(errs, fmt.Errorf("could not poll the agent at %s: %w", u, a.err))
		}
	}
	if len(reports) > 0 {
		return reports, nil
	}
	return nil, errors.Join(errs...)
}

// discover starts polling the agents that are configured or reported, and stops polling unreachable
// agents that are neither. While no agent reports any, it polls all that it has ever known.
func (w *Watcher) discover(reports []Report) {
	var listed []string
	for _, r := range reports {
		listed = append(listed, r.Agents...)
		if r.Site != nil {
			listed = append(listed, r.Site.OtherAgents...)
		}
	}
	if len(listed) > 0 {
		w.learn(listed)
	} else {
		listed = w.known
	}
	wanted := slices.Concat(w.cfg.URLs, listed)
	for _, u := range wanted {
		dropsEncryption := w.encrypted && !strings.HasPrefix(u, "https:")
		if w.agents[u] == nil && validURL(u) && !dropsEncryption {
			ctx, stop := context.WithCancel(w.lifetime)
			a := &agent{stop: stop, err: errNoResponse}
			w.agents[u] = a
			w.tasks.Go(func() { w.follow(ctx, u, a) })
		}
	}
	for u, a := range w.agents {
		if a.err != nil && !slices.Contains(wanted, u) {
			a.stop()
			delete(w.agents, u)
		}
	}
}

// primary determines the primary and its state from the reports.
func (w *Watcher) primary(reports []Report) Server {
	best := w.adoptBest(reports)
	// The remembered primary may have been replaced meanwhile, and the other site may have been promoted,
	// so the agents get their say first.
	undecided := best.Address == "" || w.awaitsOtherSite()
	w.starting = w.starting && undecided && w.awaitsFirstPoll()
	if w.starting && w.reported.Address != "" {
		return Server{State: Closed}
	}
	primary := w.reported
	i := slices.IndexFunc(reports, func(r Report) bool { return r.Node == primary.Node && r.Node != "" })
	switch {
	case i >= 0 && reports[i].Unconfirmed:
		return w.findPrimary(w.candidates(), vouched)
	case i >= 0 && !reports[i].uninformed():
		return w.primaryOf(reports[i])
	case best == primary && best.State == Open: // according to the store
		return w.findPrimary(w.candidates(), vouched)
	}
	return w.findPrimary(w.candidates(), unknown)
}

// adoptBest returns the primary according to the best of the reports, and makes it the reported one
// unless it is outdated.
func (w *Watcher) adoptBest(reports []Report) Server {
	var (
		best Server
		own  bool // best is from the primary's own report
	)
	for _, r := range reports {
		p := r.Primary
		fromPrimary := p.Node == r.Node
		better := p.Term > best.Term || p.Term == best.Term && fromPrimary
		if p.Address != "" && better {
			best = p
			own = fromPrimary
		}
	}
	// A lower term is outdated information, unless it comes from a primary that holds a write
	// lease. That happens after the cluster has been re-created.
	holdsWriteLease := own && best.State == Open
	current := best.Term >= w.reported.Term || holdsWriteLease
	if best.Address == "" || !current {
		return best
	}
	if best.Term != w.reported.Term { // a former primary may still accept connections
		w.draining = false
		w.keepProbes(nil)
	}
	w.steady = w.steady && best.Address == w.reported.Address
	w.reported = best
	return best
}

// awaitsFirstPoll reports whether the first poll of any agent is still in progress.
func (w *Watcher) awaitsFirstPoll() bool {
	for _, a := range w.agents {
		if errors.Is(a.err, errNoResponse) {
			return true
		}
	}
	return false
}

// primaryOf determines the primary and its state, given the report of the reported primary's own agent.
func (w *Watcher) primaryOf(own Report) Server {
	primary := w.reported
	if own.Primary.Node != primary.Node {
		primary.State = Closed // the node itself no longer claims to be the primary
	}
	w.draining = primary.State == Draining
	w.steady = primary.State == Open
	switch {
	case primary.State != Closed:
		w.keepProbes(nil)
		return primary
	case own.Role == RolePrimary: // it is the leader, so any other primary is a former one
		return w.findPrimary([]string{primary.Address}, denied)
	}
	return w.findPrimary(w.candidates(), denied)
}
