package embedded

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
)

const (
	// revocationInterval is the interval at which a member looks for new revocations.
	revocationInterval = time.Second
	// refusalLifetime is how long a connection with a revoked certificate stays open to receive
	// refusals. A client presents a new certificate only when it reconnects.
	refusalLifetime = inquiryTimeout
	// statusRevoked is the HTTP status of a refusal. It must not be 403, at which etcd concludes that
	// its member was removed, and pghad then discards the member's data.
	statusRevoked = http.StatusUnauthorized
)

// accessControl keeps revoked certificates away from both ports of a member.
type accessControl struct {
	stateDir string
	records  localRecords
	repairs  *grpc.Server // serves repairReader
	logger   *slog.Logger

	mu      sync.Mutex // protects the fields below; never held while blocking
	revoked certs.Revocations
	open    map[*tls.Conn]*nodeConnection
}

// nodeConnection is a connection with a certificate from pghad init.
type nodeConnection struct {
	identity certs.Identity
	opened   time.Time
	refused  bool        // the certificate was already revoked when the connection was opened
	inquires atomic.Bool // the client has started an inquiry; see accessControl.refuse
}

type connectionKey struct{}

func newAccessControl(cfg *config.Config, server *etcdserver.EtcdServer, logger *slog.Logger) *accessControl {
	a := &accessControl{
		stateDir: cfg.Postgres.StateDir,
		records:  newLocalRecords(cfg, server),
		repairs:  grpc.NewServer(),
		logger:   logger,
		revoked:  certs.Revocations{Cluster: cfg.Cluster},
		open:     map[*tls.Conn]*nodeConnection{},
	}
	pb.RegisterKVServer(a.repairs, repairReader{server: server, prefix: a.records.reader.Keys().Repair("")})
	return a
}

// run enforces new revocations until ctx is canceled.
func (a *accessControl) run(ctx context.Context) {
	for timectx.AwaitTick(ctx, revocationInterval) == nil {
		a.learn(ctx)
		var nodes []string
		for conn, c := range a.takeExpired() {
			_ = conn.NetConn().Close() // Closing the TLS session could block on a client that does not read.
			if !c.refused {
				nodes = append(nodes, c.identity.Node)
			}
		}
		if len(nodes) > 0 {
			slices.Sort(nodes)
			a.logger.InfoContext(ctx, "closed connections to the embedded etcd, because their certificates were revoked", "nodes", slices.Compact(nodes))
		}
	}
}

// learn adds the revocations in the member's data, and those that the agent has saved. The data is
// behind after a downtime or a restore, and the file while the agent runs no node.
func (a *accessControl) learn(ctx context.Context) {
	saved, _ := certs.ReadRevocations(a.stateDir) // The agent reports and repairs an unreadable file.
	stored := a.records.certificates(ctx)
	a.mu.Lock()
	defer a.mu.Unlock()
	a.revoked = a.revoked.Merge(saved.Before).Merge(stored.RevokedBefore)
}

// takeExpired unregisters and returns the connections that must be closed. One that was opened before
// the revocation is closed instead of refused, so that a node with a new certificate just reconnects.
func (a *accessControl) takeExpired() map[*tls.Conn]*nodeConnection {
	a.mu.Lock()
	defer a.mu.Unlock()
	expired := map[*tls.Conn]*nodeConnection{}
	for conn, c := range a.open {
		mayStay := c.refused && time.Since(c.opened) < refusalLifetime
		if a.revoked.Covers(c.identity) && !mayStay {
			expired[conn] = c
			delete(a.open, conn)
		}
	}
	return expired
}

// register implements http.Server.ConnContext. etcd's listeners have completed the handshake, and have
// required a certificate.
func (a *accessControl) register(ctx context.Context, conn net.Conn) context.Context {
	session := conn.(*tls.Conn) //nolint:forcetypeassert,errcheck // both listeners use TLS
	identity, isNode := certs.IdentityOf(session.ConnectionState().PeerCertificates[0])
	if !isNode {
		return ctx
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	c := &nodeConnection{identity: identity, opened: time.Now(), refused: a.revoked.Covers(identity)}
	a.open[session] = c
	return context.WithValue(ctx, connectionKey{}, c)
}

// unregister implements http.Server.ConnState.
func (a *accessControl) unregister(conn net.Conn, state http.ConnState) {
	if session, ok := conn.(*tls.Conn); ok && state == http.StateClosed {
		a.mu.Lock()
		defer a.mu.Unlock()
		delete(a.open, session)
	}
}

func (a *accessControl) guard(handler http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if c, isNode := r.Context().Value(connectionKey{}).(*nodeConnection); isNode && c.refused {
			a.refuse(w, r, c, handler)
		} else {
			handler.ServeHTTP(w, r)
		}
	})
}

// refuse answers a request with a revoked certificate.
//
// A host that a repair has declared lost must still learn of that repair, or a majority of such hosts
// would elect a second primary. It may therefore make the two requests of readExclusion, in that order,
// and gets only the members and the repairs.
func (a *accessControl) refuse(w http.ResponseWriter, r *http.Request, c *nodeConnection, handler http.Handler) {
	switch {
	case !isGRPC(r):
		w.Header().Set("Connection", "close")
		http.Error(w, certs.ErrRevoked.Error(), statusRevoked)
	case r.URL.Path == pb.Cluster_MemberList_FullMethodName && a.wasDeclaredLost(r.Context(), c.identity.Node):
		c.inquires.Store(true)
		handler.ServeHTTP(w, r)
	case r.URL.Path == pb.KV_Range_FullMethodName && c.inquires.Load():
		a.repairs.ServeHTTP(w, r)
	default:
		w.Header().Set("Content-Type", "application/grpc")
		w.Header().Set("Grpc-Status", strconv.Itoa(int(codes.PermissionDenied)))
		w.Header().Set("Grpc-Message", certs.ErrRevoked.Error())
	}
}

func (a *accessControl) wasDeclaredLost(ctx context.Context, node string) bool {
	return slices.ContainsFunc(a.records.read(ctx).Repairs, func(r stored.Repair) bool { return slices.Contains(r.Lost, node) })
}

// repairReader answers every read with the records of the repairs.
type repairReader struct {
	pb.UnimplementedKVServer
	server *etcdserver.EtcdServer
	prefix string
}

// Range implements pb.KVServer.
func (r repairReader) Range(ctx context.Context, _ *pb.RangeRequest) (*pb.RangeResponse, error) {
	return r.server.Range(ctx, &pb.RangeRequest{Key: []byte(r.prefix), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(r.prefix))})
}
