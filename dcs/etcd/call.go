package etcd

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/stats"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/outcome"
)

// healthCall names the calls that may fail on a healthy connection.
const healthCall = "health"

// call describes an operation for error messages.
type call struct {
	name, object string
	step         string // distinguishes the requests of one operation, which can fail independently
	read         bool
	// limits describes the request size and the configured limits. It is called when a server
	// rejects the request as invalid.
	limits func() string
}

// do makes one call and returns when it has an outcome, ctx is done or the store is closed. If the
// server rejects the auth token, which guarantees that the call was not applied, do logs in again
// and resends the call once.
func (s *Store) do(ctx context.Context, c call, rpc func(context.Context) error) error {
	if err := c.beforeSending(ctx, s.ctx); err != nil {
		return err
	}
	s.reroute(ctx)
	inner, cancel := context.WithCancel(s.route.with(ctx))
	defer cancel()
	defer context.AfterFunc(s.ctx, cancel)()

	member := s.route.current()
	finish := s.rule.Begin(s.clock, c.name+c.step)
	sent, again, err := s.attempt(inner, rpc)
	if again {
		sent, _, err = s.attempt(inner, rpc)
	}
	if err != nil {
		err = c.translate(ctx, s.ctx, sent, err)
	}
	if c.name != healthCall && finish(err) {
		s.startOver(member)
	}
	return err
}

// attempt sends the call once. It reports whether the request was written to a connection, and
// whether it should be retried with a new token.
func (s *Store) attempt(ctx context.Context, rpc func(context.Context) error) (sent, again bool, err error) {
	token, err := s.login.get(ctx)
	if err != nil {
		return false, false, err
	}
	mark := new(sentMark)
	ctx = context.WithValue(ctx, sentKey{}, mark)
	err = rpc(clientv3.WithRequireLeader(token.attach(ctx)))
	return mark.Load(), s.login.refused(token, err), err
}

// beforeSending returns an error if the store is closed or ctx is already done.
func (c call) beforeSending(ctx, store context.Context) error {
	switch {
	case store.Err() != nil:
		return fmt.Errorf("%s %s: %w", c.name, c.object, dcs.ErrClosed)
	case c.read:
		return outcome.Read(ctx, c.name, c.object)
	default:
		return outcome.NotSent(ctx, c.name, c.object)
	}
}

// translate converts a gRPC or etcd error into an error of package dcs.
func (c call) translate(ctx, store context.Context, sent bool, err error) error {
	class := classify(err, sent)
	sentinel := class.sentinel
	detail := rpctypes.ErrorDesc(err)
	if class.hint != "" {
		detail += "; " + class.hint
	}
	if c.limits != nil && errors.Is(sentinel, dcs.ErrInvalid) {
		detail += "; " + c.limits()
	}
	if c.read && !errors.Is(sentinel, dcs.ErrInvalid) && !errors.Is(sentinel, dcs.ErrDenied) {
		sentinel = dcs.ErrUnavailable
	}
	interrupted := errors.Is(sentinel, dcs.ErrAmbiguous) || errors.Is(sentinel, dcs.ErrUnavailable)
	cause := outcome.Cause(ctx)
	hadNoEffect := c.read || !sent
	switch {
	case interrupted && store.Err() != nil && hadNoEffect:
		sentinel = dcs.ErrClosed
	case interrupted && cause != nil && c.read:
		return fmt.Errorf("%s %s: %w (%s)", c.name, c.object, cause, detail)
	case interrupted && cause != nil:
		return fmt.Errorf("%s %s: %w: %w (%s)", c.name, c.object, sentinel, cause, detail)
	}
	return fmt.Errorf("%s %s: %w: %s", c.name, c.object, sentinel, detail)
}

// sentMark is a flag that is set once a request has been written to a connection. From then on, the
// request may reach a server even if the call fails.
type sentMark struct{ atomic.Bool }

type sentKey struct{}

// sentObserver sets each call's sentMark. gRPC reports an outgoing payload as soon as the transport
// accepts it, before the call can return.
type sentObserver struct{}

var _ stats.Handler = sentObserver{}

func (sentObserver) HandleRPC(ctx context.Context, event stats.RPCStats) {
	if _, out := event.(*stats.OutPayload); !out {
		return
	}
	if mark, ok := ctx.Value(sentKey{}).(*sentMark); ok {
		mark.Store(true)
	}
}

func (sentObserver) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context { return ctx }

func (sentObserver) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }
func (sentObserver) HandleConn(context.Context, stats.ConnStats)                       {}
