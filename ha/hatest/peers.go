package hatest

import (
	"context"
	"fmt"
	"net"
	"net/url"
	"strconv"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/test/simworld"
)

// PromiseHandler handles promise requests from other agents; see ha.API. Its context is canceled
// when the agent exits.
type PromiseHandler func(context.Context, ha.PromiseRequest) (ha.Promise, error)

// apiPort is the port of the agents' API.
const apiPort = 8008

// apiURL returns the URL of the API on a host.
func apiURL(host string) string {
	return (&url.URL{Scheme: "http", Host: net.JoinHostPort(host, strconv.Itoa(apiPort))}).String()
}

// peers is an agent's ha.API.
type peers struct {
	agent *agent
	serve func(PromiseHandler)
	obey  func(Obedient)
}

// Attach implements ha.API.
func (p *peers) Attach(node *ha.Node) (ha.Events, error) {
	p.serve(node.Promise)
	p.obey(node)
	return ha.Events{}, nil
}

// URL implements ha.API.
func (p *peers) URL() string { return apiURL(p.agent.host.name) }

// DrainingClients implements ha.API. The simulated clients follow the notice without confirming it.
func (*peers) DrainingClients() (busy, unconfirmed bool) { return false, true }

// AskPromise implements ha.API. See simworld.Message for how requests are delivered or lost.
func (p *peers) AskPromise(ctx context.Context, peer ha.Peer, ask ha.PromiseRequest) (ha.Promise, error) {
	asked := func(err error) error { return fmt.Errorf("ask %s for a promise: %w", peer.Name, err) }
	if cause := context.Cause(ctx); cause != nil {
		return ha.Promise{}, asked(cause)
	}
	to, err := url.Parse(peer.APIURL)
	if err != nil || to.Hostname() == "" {
		return ha.Promise{}, asked(fmt.Errorf("%q is no address", peer.APIURL))
	}
	q := &question{asker: p.agent, ask: ask}
	gaveUp, err := p.agent.Ask(ctx, q.message(to.Hostname()))
	switch {
	case gaveUp:
		return ha.Promise{}, asked(fmt.Errorf("no answer: %w: %w", ctx.Err(), err))
	case err != nil:
		return ha.Promise{}, asked(err)
	}
	q.heard.Resent = isLossy(p.agent.host, p.agent.world.host(to.Hostname()))
	return q.heard, nil
}

// question is one promise request.
type question struct {
	asker   *agent
	ask     ha.PromiseRequest
	promise ha.Promise // the handler's result
	err     error
	heard   ha.Promise // the result, once the requester has received it
}

func (q *question) message(to string) *simworld.Message {
	serves := func(a *simworld.Agent) PromiseHandler {
		other, _ := a.Own.(*agent)
		return other.serve
	}
	asks := fmt.Sprintf("asks %s for a promise of %s", to, q.ask.For)
	switch {
	case q.ask.Leaving != "":
		asks = "announces its exit to " + to
	case q.ask.Compare:
		asks = "asks whether " + to + " makes progress"
	case q.ask.Release != nil:
		asks = "releases " + to + " from its long promises"
	}
	return &simworld.Message{
		To:     to,
		Key:    fmt.Sprintf("%s %d %s %s %s", to, q.ask.Term, q.ask.Nonce, q.ask.Member, q.ask.For),
		Asks:   asks,
		Serves: func(a *simworld.Agent) bool { return serves(a) != nil },
		Answer: func(a *simworld.Agent) { q.promise, q.err = serves(a)(a.Ctx, q.ask) },
		Answered: func(m *simworld.Message) {
			if (q.ask.Ended || q.ask.Release != nil) && q.promise.Given {
				q.tell(m) // the member is released even if the reply is lost
			}
		},
		Says: func(refused error) string {
			if refused != nil {
				return fmt.Sprintf("false  %v", refused)
			}
			return fmt.Sprintf("%t %s %v", q.promise.Given, q.promise.Why, q.err)
		},
		Heard: q.hear,
	}
}

// hear is called when a reply arrives, just before the requester resumes.
func (q *question) hear(m *simworld.Message, refused error) error {
	if refused != nil {
		return refused
	}
	q.heard = q.promise
	w := q.asker.world
	switch {
	case q.err != nil || m.Over() || q.ask.Leaving != "" || q.ask.Compare || q.ask.Release != nil:
	case !q.promise.Given:
		w.Reach(markPromiseRefused)
	default:
		w.Reach(markPromise)
		if !q.ask.Ended {
			q.tell(m)
		}
	}
	return q.err
}

// tell reports a promise to the oracles.
func (q *question) tell(m *simworld.Message) {
	for _, f := range q.asker.world.onPromise {
		f(promiseGiven{
			by: q.promise.Member, host: m.To, primary: q.asker.host.name, term: q.ask.Term,
			sent: m.Sent, given: m.Given, length: q.ask.For, ended: q.ask.Ended, released: q.ask.Release != nil,
		})
	}
}
