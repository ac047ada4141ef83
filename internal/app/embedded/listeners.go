package embedded

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.etcd.io/etcd/server/v3/embed"
	"go.etcd.io/etcd/server/v3/etcdserver/api/etcdhttp"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3rpc"

	"github.com/pghad/pghad/internal/app/config"
)

const (
	// readTimeout is etcd's limit for reading a request.
	readTimeout = 5 * time.Minute
	// drainTimeout lets requests finish before their connections are closed.
	drainTimeout = closeTimeout / 2
)

// runningMember is a started etcd server with its listeners.
type runningMember struct {
	*embed.Etcd
	copies        *copyCheck
	failed        <-chan error // receives the error of a listener
	stopListeners func()
}

// Close stops the listeners and the server.
func (m *runningMember) Close() {
	m.stopListeners()
	m.Etcd.Close()
}

// startListening starts etcd. pghad always serves the peer port in place of etcd, to add the requests of
// copyCheck. With client certificates, it also serves the client port, because etcd's own listeners can
// reject only known serial numbers, and never close a connection that they have accepted.
func startListening(ctx context.Context, cfg *config.Config, settings embed.Config, logger *slog.Logger) (*runningMember, error) {
	client := settings.ListenClientUrls[0]
	peer := settings.ListenPeerUrls[0]
	peers, err := transport.NewListenerWithOpts(peer.Host, peer.Scheme,
		transport.WithTLSInfo(&settings.PeerTLSInfo), transport.WithTimeout(rafthttp.ConnReadTimeout, rafthttp.ConnWriteTimeout))
	if err != nil {
		return nil, fmt.Errorf("could not listen on %s: %w", peer.Host, err)
	}
	settings.ListenPeerUrls = nil
	if !settings.ClientTLSInfo.ClientCertAuth || client.Scheme != "https" || peer.Scheme != "https" {
		server, err := embed.StartEtcd(&settings)
		if err != nil {
			return nil, errors.Join(err, peers.Close())
		}
		return servePeers(newCopyCheck(cfg), server, peers), nil
	}

	clients, err := new(net.ListenConfig).Listen(ctx, "tcp", client.Host)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("could not listen on %s: %w", client.Host, err), peers.Close())
	}
	settings.ListenClientUrls = nil
	server, err := embed.StartEtcd(&settings)
	if err != nil {
		return nil, errors.Join(err, peers.Close(), clients.Close())
	}
	return serveListeners(ctx, newAccessControl(cfg, server.Server, logger), newCopyCheck(cfg), server, peers, clients), nil
}

// servePeers serves the peer port of a member without client certificates until the member is closed.
func servePeers(copies *copyCheck, server *embed.Etcd, peers net.Listener) *runningMember {
	peerServer := &http.Server{
		Handler:     copies.peerHandler(server.Server, server.GetLogger()),
		ReadTimeout: readTimeout,
		ErrorLog:    slog.NewLogLogger(slog.DiscardHandler, slog.LevelError), // These are the clients' errors.
	}
	failed := make(chan error, 2)
	served := make(chan struct{})
	var tasks sync.WaitGroup
	tasks.Go(func() {
		failed <- peerServer.Serve(peers)
		close(served)
	})
	tasks.Go(func() {
		select {
		case err := <-server.Err():
			failed <- err
		case <-served:
		}
	})
	return &runningMember{Etcd: server, copies: copies, failed: failed, stopListeners: func() {
		_ = peerServer.Close() // The peers reconnect anyway.
		tasks.Wait()
	}}
}

// serveListeners serves the peer and the client port until the member is closed. The client listener is
// not encrypted yet.
func serveListeners(ctx context.Context, access *accessControl, copies *copyCheck, server *embed.Etcd, peers, clients net.Listener) *runningMember {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx)) // A member hands over its leadership first.
	settings := server.Config()
	peerServer := access.newServer(copies.peerHandler(server.Server, server.GetLogger()))
	peerServer.ReadTimeout = readTimeout
	clientServer := access.newServer(clientHandler(server))
	access.learn(ctx)

	failed := make(chan error, 2)
	var tasks sync.WaitGroup
	tasks.Go(func() { access.run(ctx) })
	tasks.Go(func() { failed <- peerServer.Serve(peers) })
	tasks.Go(func() {
		select { // As with etcd's listener, a handshake succeeds only once the member can serve requests.
		case <-server.Server.ReadyNotify():
		case <-ctx.Done():
			_ = clients.Close() // It was never used.
			return
		}
		encrypted, err := transport.NewTLSListener(clients, &settings.ClientTLSInfo)
		if err != nil {
			failed <- errors.Join(err, clients.Close())
			return
		}
		failed <- clientServer.Serve(encrypted)
	})
	return &runningMember{Etcd: server, copies: copies, failed: failed, stopListeners: func() {
		cancel()
		draining, stop := context.WithTimeout(context.WithoutCancel(ctx), drainTimeout)
		defer stop()
		for _, s := range []*http.Server{clientServer, peerServer} {
			_ = s.Shutdown(draining) // Watches never finish.
			_ = s.Close()
		}
		tasks.Wait()
	}}
}

// clientHandler returns the services of etcd's client port, without the JSON gateway.
func clientHandler(server *embed.Etcd) http.Handler {
	rpc := v3rpc.Server(server.Server, nil, nil, server.Config().GRPCAdditionalServerOptions...)
	other := http.NewServeMux()
	etcdhttp.HandleVersion(other, server.Server)
	etcdhttp.HandleMetrics(other)
	etcdhttp.HandleHealth(server.GetLogger(), other, server.Server)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if isGRPC(r) {
			rpc.ServeHTTP(w, r)
		} else {
			other.ServeHTTP(w, r)
		}
	})
}

func isGRPC(r *http.Request) bool {
	return r.ProtoMajor == 2 && strings.HasPrefix(r.Header.Get("Content-Type"), "application/grpc")
}

// newServer returns a server that passes only requests with a valid certificate to the handler.
func (a *accessControl) newServer(handler http.Handler) *http.Server {
	return &http.Server{
		Handler:           a.guard(handler),
		ConnContext:       a.register,
		ConnState:         a.unregister,
		ReadHeaderTimeout: readTimeout,
		HTTP2:             &http.HTTP2Config{MaxConcurrentStreams: math.MaxInt32},
		ErrorLog:          slog.NewLogLogger(slog.DiscardHandler, slog.LevelError), // These are the clients' errors.
	}
}
