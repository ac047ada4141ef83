package watch

import (
	"context"
	"errors"
	"io"
	"maps"
	"slices"
	"syscall"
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
	// maxPortInterval applies between the checks of a port that responds. It is short, because only a
	// check that finds the port closed reveals that the server may have become a standby.
	maxPortInterval = time.Second
	// maxSilence is the time after which an unresponsive server may have been replaced and restarted.
	maxSilence = 10 * time.Second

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
	unavailable probeResult = iota // the server does not respond
	stopped                        // the server refuses connections, or is not a primary
	running                        // the server responds, but its role is unknown
	verified                       // the server is a primary and has accepted a login
)

// testimony is what the agents currently say about the reported primary, short of confirming it.
type testimony int

const (
	unknown testimony = iota // its agent does not respond or does not know, and no other vouches for it
	vouched                  // its agent sees a primary but has no store, or the store lists it as open
	denied                   // its agent reports that it is not open
)

// candidates returns the addresses of all known servers, starting with the likeliest primary.
func (w *Watcher) candidates() []string {
	addresses := []string{w.reported.Address, w.View().Primary.Address}
	for _, u := range slices.Sorted(maps.Keys(w.agents)) {
		if a := w.agents[u]; !w.isOtherSite(a.cluster) {
			addresses = append(addresses, a.server.Address)
		}
	}
	// Nothing fences the former primary site, and a login cannot tell which site a server belongs to.
	if w.site.Other == "" {
		addresses = append(addresses, w.cfg.Servers...)
	}
	return slices.DeleteFunc(addresses, func(address string) bool { return address == "" })
}

// findPrimary checks the given servers directly, and returns the primary according to the results so
// far. The caller must hold mu.
func (w *Watcher) findPrimary(addresses []string, agents testimony) Server {
	current := w.View().Primary
	earlierChecked := true
	for _, address := range addresses {
		p := w.probes[address]
		if p != nil && p.result == verified {
			// An address without a node may be another name for an earlier candidate, which takes
			// precedence. Clients would take the different address for a change of the primary.
			if found := w.serverAt(address, Open); earlierChecked || found.Node != "" || found == current {
				w.keepProbes([]string{address})
				w.steady = address == w.reported.Address
				return found
			}
		}
		earlierChecked = earlierChecked && p != nil && p.checked
	}
	w.keepProbes(addresses)
	for _, address := range addresses {
		switch {
		case w.probes[address] != nil:
		case address != w.reported.Address || agents == denied:
			w.startProbe(address, searchDelay, unavailable)
		case w.draining:
			w.draining = false
			w.startProbe(address, stopGrace, unavailable)
		case current.State == Open && current.Address == address: // it remains open until a check fails
			w.startProbe(address, 0, running)
		case current.Address == "" && w.steady: // it was open before the Watcher was restarted
			w.startProbe(address, 0, running)
		default:
			w.startProbe(address, 0, unavailable)
		}
	}
	// A server that has stopped may be running again as a standby, whose port responds just the same.
	stillPrimary := agents == vouched || agents == unknown && w.steady
	if p := w.probes[w.reported.Address]; p != nil && p.result == running && stillPrimary {
		w.steady = true
		return w.serverAt(w.reported.Address, Open)
	}
	if current.Term == w.reported.Term && current.Address != "" { // it may be newer than the reports
		return w.serverAt(current.Address, Closed)
	}
	return w.serverAt(w.reported.Address, Closed)
}

// isUnverified reports whether a primary is open although the last check could not determine its role.
func (w *Watcher) isUnverified(primary Server) bool {
	p := w.probes[primary.Address]
	return primary.State == Open && p != nil && p.checked && p.result == running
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
		w.runProbe(ctx, p, address)
	})
}

// runProbe checks a server until ctx ends.
func (w *Watcher) runProbe(ctx context.Context, p *probe, address string) {
	responded := time.Now()
	publish := func(result probeResult) {
		if result == running || result == verified {
			responded = time.Now()
		}
		mayHaveRestarted := result == stopped || time.Since(responded) >= maxSilence
		w.update(func() {
			p.result = result
			p.checked = true
			if mayHaveRestarted && address == w.reported.Address && ctx.Err() == nil {
				w.steady = false
			}
		})
	}
	for interval := minProbeInterval; ctx.Err() == nil; interval *= 2 {
		session, result := w.check(ctx, address)
		publish(result)
		switch result {
		case verified:
			monitor(ctx, session)
			responded = time.Now()
			publish(unavailable)
			interval = minProbeInterval
			sleep(ctx, interval)
		case running:
			interval = min(interval, maxRejectedInterval)
			result = w.monitorPort(ctx, address, interval)
			responded = time.Now()
			publish(result)
		case unavailable, stopped:
			interval = min(interval, maxProbeInterval)
			sleep(ctx, interval)
		}
	}
}

// monitorPort checks a server's port for about the given time, or until a check fails.
func (w *Watcher) monitorPort(ctx context.Context, address string, duration time.Duration) probeResult {
	end := time.Now().Add(duration)
	for {
		sleep(ctx, min(duration, maxPortInterval))
		if time.Until(end) < maxPortInterval { // The caller's next check is due.
			return running
		}
		if result := w.checkPort(ctx, address); result != running {
			return result
		}
	}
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
			return nil, stopped
		default: // For example, all connection slots are in use. The client's own connections may work.
			w.cfg.Logger.DebugContext(ctx, "could not log in to check a server's role", "address", address, "error", err)
		}
	}
	return nil, w.checkPort(ctx, address)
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

// checkPort checks whether a PostgreSQL server is running at address. The kernel accepts
// connections even for a frozen server, so the check also waits for the server to close a connection
// on which nothing was sent. PostgreSQL does not log such connections.
func (w *Watcher) checkPort(ctx context.Context, address string) probeResult {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	conn, err := w.cfg.Dial(ctx, "tcp", address)
	if errors.Is(err, syscall.ECONNREFUSED) {
		return stopped
	} else if err != nil {
		return unavailable
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	tcp, ok := conn.(interface{ CloseWrite() error })
	if !ok {
		return running
	}
	if err = tcp.CloseWrite(); err == nil {
		_, err = conn.Read(make([]byte, 1))
	}
	if err == nil || errors.Is(err, io.EOF) {
		return running
	}
	return unavailable
}
