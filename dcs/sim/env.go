package sim

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/test/simworld"
)

// Env gives a program access to its node, the store and the other nodes. Each start of the program
// gets a new Env.
type Env struct {
	Node   string // node name: "a", "b", ...
	Starts int    // number of earlier starts of the program on this node

	Store dcs.Store
	// Clock is the node's monotonic clock. Use it for timers, tickers and timeouts
	// (Clock.WithTimeout). Wall returns the node's wall-clock time.
	Clock  clock.Clock
	Wall   func() time.Time
	Rand   io.Reader
	Logger *slog.Logger // writes to the transcript

	agent *simworld.Agent
}

// programState holds the state that a program has registered since it was last started.
type programState struct {
	receive func(ctx context.Context, from string, request []byte) ([]byte, error) // written only while the simulator is waiting
}

func newEnv(a *simworld.Agent, starts int) *Env {
	return &Env{
		Node: a.Host.Name, Starts: starts, Store: a.OpenStore(a.Clock), Clock: a.Clock, Wall: a.Clock.Wall,
		Rand: a.Rand(), Logger: a.Logger(), agent: a,
	}
}

// Record reports an effect outside the store, such as sending an email or writing to another
// database. Call it where the effect occurs. The effect appears in the transcript and in
// [Run].Effects. Nothing is recorded after the program has been killed.
func (e *Env) Record(effect any) { e.agent.Record(effect, e.Starts) }

// Save replaces the data on the node's disk. The data is durable once Save returns nil. A program
// that is killed before then finds either the old or the new data.
func (e *Env) Save(data []byte) error {
	data = slices.Clone(data)
	describe := func() string { return fmt.Sprintf("%s saves %d bytes", e.agent.Name, len(data)) }
	return e.agent.Save(describe, func() { e.agent.Host.File = data })
}

// Load returns the data last saved on the node's disk, or nil if there is none or the disk was
// lost.
func (e *Env) Load() []byte { return slices.Clone(e.agent.Host.File) }

// Send sends a request to the program on another node and returns its response.
//
// An error that wraps [dcs.ErrUnavailable] means that no program received the request. If the
// request or response is lost, or the other program dies, Send blocks until ctx is done, as a real
// connection would. The error then wraps [dcs.ErrAmbiguous], because the request may have been
// handled or may still be. An error from the remote handler is returned as text, and wraps neither.
func (e *Env) Send(ctx context.Context, node string, request []byte) ([]byte, error) {
	if cause := context.Cause(ctx); cause != nil {
		return nil, fmt.Errorf("request to %s was not sent: %w: %w", node, dcs.ErrUnavailable, cause)
	}
	request = slices.Clone(request)
	var reply []byte
	var failed error
	handler := func(a *simworld.Agent) func(context.Context, string, []byte) ([]byte, error) {
		other, _ := a.Own.(*programState)
		return other.receive
	}
	gaveUp, err := e.agent.Ask(ctx, &simworld.Message{
		To: node, Key: node + " " + string(request), Asks: fmt.Sprintf("asks %s: %q", node, request),
		Serves: func(a *simworld.Agent) bool { return handler(a) != nil },
		Answer: func(a *simworld.Agent) { reply, failed = handler(a)(a.Ctx, e.Node, slices.Clone(request)) },
		Says: func(refused error) string {
			if err := errors.Join(refused, failed); err != nil {
				return err.Error()
			}
			return fmt.Sprintf("%q", reply)
		},
		Heard: func(_ *simworld.Message, refused error) error { return refused },
	})
	switch {
	case gaveUp:
		return nil, fmt.Errorf("request to %s: no response: %w: %w: %w", node, dcs.ErrAmbiguous, ctx.Err(), err)
	case errors.Is(err, simworld.ErrRefused):
		return nil, fmt.Errorf("request to %s: %w: %w", node, dcs.ErrUnavailable, err)
	case err != nil: // this program was killed
		return nil, fmt.Errorf("request to %s: %w: %w", node, dcs.ErrAmbiguous, err)
	case failed != nil:
		return nil, fmt.Errorf("%s returned: %s", node, failed.Error())
	}
	return slices.Clone(reply), nil
}

// Receive registers handler for requests from other nodes until the program exits. Each call runs
// on its own goroutine, with a context that is canceled when the program exits.
func (e *Env) Receive(handler func(ctx context.Context, from string, request []byte) ([]byte, error)) {
	own, _ := e.agent.Own.(*programState)
	own.receive = handler
}
