package watch

import (
	"context"
	"errors"
	"io"
	"maps"
	"slices"
	"time"
)

const (
	probeTimeout = 3 * time.Second
	// searchDelay postpones the direct checks, because the agents normally report a new primary first.
	searchDelay = time.Second
	// stopGrace postpones the check of a primary whose agent announced a stop and then became
	// unreachable, because that server accepts connections until it stops.
	stopGrace = 10 * time.Second

	// PostgreSQL forks for every attempt to log in, and there may be many watchers, so the interval
	// grows while the attempts fail. It grows further if the server rejects the login, which it logs.
	minProbeInterval    = 250 * time.Millisecond
	maxProbeInterval    = 2 * time.Second
	maxRejectedInterval = 10 * time.Second

	cannotConnectNow = "57P03" // the SQLSTATE of a server that is starting or stopping
)

// ErrStandby is returned by Config.Login if the server is in recovery.
var ErrStandby = errors.New("the server is a standby")

// Session is a connection to a primary, such as a *pgconn.PgConn. PostgreSQL terminates it before the
// server can become a standby.
type Session interface {
	Ping(ctx context.Context) error
	Close(ctx context.Context) error
}

// probe is the repeated direct check of one server.
type probe struct {
	stop context.CancelFunc

	// Watcher.mu guards these fields.
	result  probeResult
	checked bool // the result is not merely assumed
}

type probeResult int

const (
	unavailable probeResult = iota // the server does not respond, or is not a primary
	running                        // the server responds, but its role is unknown
	verified                       // the server is a primary and has accepted a login
)

// candidates returns the addresses of all known servers, starting with the likeliest primary.
func (w *Watcher) candidates() []string {
	addresses := []string{w.reported.Address, w.View().Primary.Address}
	for _, u := range slices.Sorted(maps.Keys(w.agents)) {
		addresses = append(addresses, w.agents[u].server.Address)
	}
	return slices.DeleteFunc(append(addresses, w.cfg.Servers...), func(address string) bool { return address == "" })
}

// findPrimary checks the given servers directly, and returns the primary according to the results so
// far. The closed argument is true if the agent of the reported primary responds and reports that its
// server is not open. The caller must hold mu.
func (w *Watcher) findPrimary(addresses []string, closed bool) Server {
	current := w.View().Primary
	earlierChecked := true
	for _, address := range addresses {
		p := w.probes[address]
		if p != nil && p.result == verified {
			// An address without a node may be another name for an earlier candidate, which takes
			// precedence. Clients would take the different address for a change of the primary.
			if found := w.serverAt(address, Open); earlierChecked || found.Node != "" || found == current {
				w.keepProbes([]string{address})
				return found
			}
		}
		earlierChecked = earlierChecked && p != nil && p.checked
	}
	w.keepProbes(addresses)
	for _, address := range addresses {
		switch {
		case w.probes[address] != nil:
		case address != w.reported.Address || closed:
			w.startProbe(address, searchDelay, unavailable)
		case w.draining:
			w.draining = false
			w.startProbe(address, stopGrace, unavailable)
		case current.State == Open && current.Address == address: // it remains open until a check fails
			w.startProbe(address, 0, running)
		default:
			w.startProbe(address, 0, unavailable)
		}
	}
	if p := w.probes[w.reported.Address]; p != nil && p.result == running && !closed {
		return w.serverAt(w.reported.Address, Open)
	}
	if current.Term == w.reported.Term && current.Address != "" { // it may be newer than the reports
		return w.serverAt(current.Address, Closed)
	}
	return w.serverAt(w.reported.Address, Closed)
}

// serverAt describes the server at address as the primary, with the given state.
func (w *Watcher) serverAt(address string, state State) Server {
	server := w.reported
	server.State = state
	if address == server.Address {
		return server
	}
	server.Node = ""
	server.Address = address
	for _, a := range w.agents {
		if a.server.Address == address {
			server.Node = a.server.Node
		}
	}
	return server
}

// keepProbes stops the probes of all servers but the given ones.
func (w *Watcher) keepProbes(addresses []string) {
	for address, p := range w.probes {
		if !slices.Contains(addresses, address) {
			p.stop()
			delete(w.probes, address)
		}
	}
}

// startProbe starts checking a server after a delay. Until then, the result is the assumed one.
func (w *Watcher) startProbe(address string, delay time.Duration, assumed probeResult) {
	ctx, stop := context.WithCancel(w.lifetime)
	p := &probe{stop: stop, result: assumed}
	w.probes[address] = p
	w.tasks.Go(func() {
		if delay > 0 {
			sleep(ctx, delay)
		}
		for interval := minProbeInterval; ctx.Err() == nil; interval *= 2 {
			session, result := w.check(ctx, address)
			w.update(func() {
				p.result = result
				p.checked = true
			})
			switch result {
			case verified:
				monitor(ctx, session)
				w.update(func() { p.result = unavailable })
				interval = minProbeInterval
			case running:
				interval = min(interval, maxRejectedInterval)
			case unavailable:
				interval = min(interval, maxProbeInterval)
			}
			sleep(ctx, interval)
		}
	})
}

// check checks a server once. It returns a session if the result is verified.
func (w *Watcher) check(ctx context.Context, address string) (Session, probeResult) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	if w.cfg.Login != nil {
		var refusal interface{ SQLState() string }
		switch session, err := w.cfg.Login(ctx, address); {
		case err == nil:
			return session, verified
		case errors.Is(err, ErrStandby), errors.As(err, &refusal) && refusal.SQLState() == cannotConnectNow:
			return nil, unavailable
		default: // For example, all connection slots are in use. The client's own connections may work.
			w.cfg.Logger.DebugContext(ctx, "could not log in to check a server's role", "address", address, "error", err)
		}
	}
	if w.responds(ctx, address) {
		return nil, running
	}
	return nil, unavailable
}

// monitor closes the session and returns as soon as the server stops responding or ctx ends.
func monitor(ctx context.Context, session Session) {
	for failed := false; !failed && ctx.Err() == nil; {
		sleep(ctx, minProbeInterval)
		ping, cancel := context.WithTimeout(ctx, probeTimeout)
		failed = session.Ping(ping) != nil
		cancel()
	}
	closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), probeTimeout)
	defer cancel()
	_ = session.Close(closing) // The session has no transaction to lose.
}

// responds reports whether a PostgreSQL server is running at address. The kernel accepts
// connections even for a frozen server, so the check also waits for the server to close a connection
// on which nothing was sent. PostgreSQL does not log such connections.
func (w *Watcher) responds(ctx context.Context, address string) bool {
	conn, err := w.cfg.Dial(ctx, "tcp", address)
	if err != nil {
		return false
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	tcp, ok := conn.(interface{ CloseWrite() error })
	if !ok {
		return true
	}
	if err = tcp.CloseWrite(); err == nil {
		_, err = conn.Read(make([]byte, 1))
	}
	return err == nil || errors.Is(err, io.EOF)
}
