package ha

import (
	"context"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/internal/departure"
	"github.com/pghad/pghad/ha/internal/drain"
	"github.com/pghad/pghad/internal/decide/role"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// This file has both sides of a planned exit of a node that is not the leader. Package departure
// explains why the primary must know about it.

// announceDeparture notifies the primary that this node is about to exit, and waits for its
// permission. The wait ends when the primary does not respond. A primary that does respond limits
// the wait itself, because it abandons a shutdown that makes no progress.
func (n *Node) announceDeparture(ctx context.Context) {
	primary, request, known := n.departureRequest()
	if !known {
		return
	}
	began := n.cfg.Clock.Now()
	plan := role.Plan{Action: role.Wait, Why: "the agent is exiting"}
	for pause := shortPause; n.mustWait(ctx, primary, request); pause = min(2*pause, 5*drain.Poll) {
		n.watchdog.note()
		n.promises.arm(false) // The primary may need longer promises to finish its shutdown.
		if n.cfg.Clock.Since(began) >= n.cfg.Timing.Observe {
			n.announce(ctx, plan, n.observed, "waiting for the primary "+primary.Name+" to shut down first")
		}
		if timectx.Sleep(ctx, n.cfg.Clock, pause) != nil {
			return
		}
	}
}

// departureRequest returns the announcement of this node's exit and its recipient, according to
// the last records that the node has accepted. It returns false if there is no primary to notify.
func (n *Node) departureRequest() (Peer, PromiseRequest, bool) {
	records := n.status.Records
	// The cluster counts on neither a stray nor a duplicate, whose name belongs to another node.
	isOutsider := n.observed.stray || n.duplicate.who != ""
	if n.cfg.API == nil || records == nil || isOutsider {
		return Peer{}, PromiseRequest{}, false
	}
	primary := records.Quorum.Value.Primary
	published, _ := records.Member(primary.Node)
	if primary.Node == n.cfg.Name || published.APIURL == "" {
		return Peer{}, PromiseRequest{}, false
	}
	term := records.Failover.Value
	request := PromiseRequest{
		Cluster: n.keys.Prefix(),
		Term:    term.ID,
		Nonce:   term.Nonce,
		Primary: primary,
		Member:  primary,
		For:     1,
		Leaving: n.cfg.Name,
	}
	return Peer{Name: primary.Node, APIURL: published.APIURL}, request, true
}

// mustWait sends the announcement once, and reports whether the primary needs more time.
func (n *Node) mustWait(ctx context.Context, primary Peer, request PromiseRequest) bool {
	ctx, cancel := n.request(ctx, "announcing the exit to the primary")
	defer cancel()
	response, err := n.cfg.API.AskPromise(ctx, primary, request)
	if err != nil {
		n.cfg.Logger.InfoContext(ctx, "could not announce the exit to the primary", "primary", primary.Name, "error", err)
		return false
	}
	return response.Wait
}

// answerDeparture handles another node's announcement. It does not block.
func (n *Node) answerDeparture(request PromiseRequest) Promise {
	if request.Member.Node != n.cfg.Name {
		return Promise{Why: "this node is not " + request.Member.Node}
	}
	response := Promise{Member: request.Member}
	departures := n.leader.departures.Load()
	// A hung loop would never give the permission.
	if departures == nil || n.watchdog.check() != nil {
		return response
	}
	response.Wait = departures.Announce(request.Leaving)
	if response.Wait {
		n.notify()
	}
	return response
}

// noteDepartures passes an observation to the departures of the active term.
func (l *leader) noteDepartures(v observation) {
	term := l.activeTerm
	serving := term.state.Promoted && !v.server.Ended()
	// The exit of this node ends with a shutdown, for which the other nodes should stay.
	exiting := l.exitSwitchover != ""
	term.departures.Observe(l.departureView(v), serving, exiting)
}

// departureView builds the input for package departure.
func (l *leader) departureView(v observation) departure.View {
	term := l.activeTerm
	recorded, _ := term.writeLease.Settled()
	view := departure.View{
		StoreHosts: l.storeHosts,
		LockValid:  term.Lease.Check() == nil,
		Unlimited:  term.writeLease.InMaintenance(),
		Quorum:     recorded,
	}
	if v.storeErr == nil {
		view.Sessions = map[string]dcs.SessionID{}
		for _, h := range v.records.Members {
			view.Sessions[h.Name] = h.Session
		}
	}
	for _, m := range recorded.Members {
		if streams(v.server, m) {
			view.Streaming = append(view.Streaming, m)
		}
	}
	return view
}

func (l *leader) storeHosts() []string {
	if l.cfg.StoreHosts == nil {
		return nil
	}
	return l.cfg.StoreHosts()
}

// strandsSuccessor reports whether this node is the leader, and a member could take over from it but
// would lose its write lease when this node exits.
func (l *leader) strandsSuccessor(v observation) bool {
	return l.active() && l.activeTerm.departures.StrandsSuccessor(l.viewAtExit(v), l.cfg.Name)
}

// hasSuccessor reports whether another node can accept writes after the exit of this leader.
func (l *leader) hasSuccessor(v observation) bool {
	return l.activeTerm.departures.HasSuccessor(l.viewAtExit(v), l.cfg.Name)
}

func (l *leader) viewAtExit(v observation) departure.View {
	v.server = l.activeTerm.state.Served // The exit may have interrupted the last status query.
	return l.departureView(v)
}

// mustStopForDepartures reports whether the leader must shut down its server now, because nodes
// that its write lease depends on are waiting to exit.
func (l *leader) mustStopForDepartures(server pg.Status) bool {
	term := l.activeTerm
	if term == nil || !term.departures.Deserted() {
		return false
	}
	running := term.state.Promoted && !server.Ended() && !l.restarting()
	// A suspended server cannot shut down, and only a valid write lease may resume it.
	return running && !term.writeLease.Suspended()
}

// stopForDepartures shuts the primary down cleanly. The term continues, so that the server is
// restarted in place if enough nodes return before the write lease expires.
func (n *Node) stopForDepartures(ctx context.Context) error {
	n.cfg.Logger.InfoContext(ctx, "shutting down PostgreSQL, because the primary cannot keep its write lease without the nodes that are exiting")
	ctx = context.WithoutCancel(ctx) // If this node exits too, it needs the same shutdown.
	n.leader.revokeWaiver(ctx)
	n.drainServer(ctx)
	n.leader.outages.Stops(n.cfg.Name + " shut down PostgreSQL, because too many other nodes were being stopped")
	if err := n.stopPrimary(ctx, n.cfg.Timing.TTL); err != nil {
		return err
	}
	n.finishArchiving()
	return nil
}
