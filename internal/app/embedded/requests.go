package embedded

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/server/v3/embed"
	"go.etcd.io/etcd/server/v3/etcdserver"
	"google.golang.org/grpc"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/timectx"
)

// startEtcd starts a server that refuses requests once it is stopping or has been removed.
//
// etcd keeps serving open connections after it has closed its database, and some of its handlers
// then panic (etcd issues 21966 and 22189). The process would exit before it has recorded a removal,
// and the panic would count as a sign of damaged data; see countCrashes.
func startEtcd(ctx context.Context, cfg *config.Config, settings *embed.Config, logger *slog.Logger) (*runningMember, error) {
	var gate requestGate
	// Unlike chained interceptors, these run before etcd's own, which can panic too.
	settings.GRPCAdditionalServerOptions = []grpc.ServerOption{
		grpc.UnaryInterceptor(gate.unary),
		grpc.StreamInterceptor(gate.stream),
	}
	server, err := startListening(ctx, cfg, *settings, logger)
	if err == nil {
		gate.server.Store(server.Server)
	}
	return server, err
}

// requestGate intercepts the requests to one server.
type requestGate struct {
	server atomic.Pointer[etcdserver.EtcdServer] // nil while the server starts
}

func (g *requestGate) unary(ctx context.Context, request any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (response any, err error) {
	err = g.pass(func() error {
		if server := g.server.Load(); server != nil && isWrite(request) {
			response, err = untilLeaderChange(ctx, server.LeaderChangedNotify(), request, handle)
		} else {
			response, err = handle(ctx, request)
		}
		return err
	})
	return response, err
}

func isWrite(request any) bool {
	switch request.(type) {
	case *etcdserverpb.TxnRequest, *etcdserverpb.LeaseGrantRequest, *etcdserverpb.LeaseRevokeRequest:
		return true
	default:
		return false
	}
}

// inheritedWrites is how long a new leader gets to commit the writes that it has from the previous one.
const inheritedWrites = 150 * time.Millisecond

// untilLeaderChange runs a write, but reports an unknown outcome soon after a change of the leader. A
// write that was forwarded to a dead leader is lost, and etcd would let the client wait for its timeout.
// That client may be a replica that must report the same host's failure.
func untilLeaderChange(ctx context.Context, changed <-chan struct{}, request any, handle grpc.UnaryHandler) (any, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() {
		select {
		case <-changed:
			_ = timectx.Pause(ctx, inheritedWrites) // ends early if the write has finished
			cancel(rpctypes.ErrGRPCTimeoutDueToLeaderFail)
		case <-ctx.Done():
		}
	}()
	response, err := handle(ctx, request)
	if cause := context.Cause(ctx); err != nil && errors.Is(cause, rpctypes.ErrGRPCTimeoutDueToLeaderFail) {
		return nil, cause
	}
	return response, err
}

func (g *requestGate) stream(service any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
	return g.pass(func() error { return handle(service, stream) })
}

// pass runs a request unless the server has ended. It recovers from a panic only if the server ended
// during the request, because any other panic may indicate damaged data.
func (g *requestGate) pass(handle func() error) (err error) {
	if g.ended() {
		return rpctypes.ErrGRPCStopped
	}
	defer func() {
		if g.ended() && recover() != nil {
			err = rpctypes.ErrGRPCStopped
		}
	}()
	return handle()
}

// ended reports whether the server is stopping or has been removed from the cluster.
func (g *requestGate) ended() bool {
	server := g.server.Load()
	if server == nil {
		return false
	}
	select {
	case <-server.StoppingNotify():
		return true
	default:
		return server.IsIDRemoved(uint64(server.MemberID()))
	}
}
