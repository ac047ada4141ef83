package embedded

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptrace"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/embed"

	"github.com/pghad/pghad/internal/app/config"
)

// emptyMemberPath is the URL path at which a member without data answers on its peer address. A
// running etcd does not serve this path.
const emptyMemberPath = "/pghad/vacancy"

// emptyMemberInfo is the response at emptyMemberPath.
type emptyMemberInfo struct {
	Node     string `json:"node"`
	Cluster  string `json:"cluster"`  // includes the namespace
	Identity string `json:"identity"` // of the new cluster; empty until it is known
	Members  string `json:"members"`  // the initial members of the new cluster; empty in old versions
}

// peerState is the result of probing another member.
type peerState struct {
	reachable bool
	err       error // why the member is not reachable
	connected bool  // the host accepted the connection before err
	refuses   bool  // it has revoked this node's certificate
	empty     bool
	identity  string // set if the member is empty
	members   string // set if the member is empty
	store     string // its etcd cluster ID, if it has data
}

// emptyMemberServer tells the other members that this member has no data.
type emptyMemberServer struct {
	server  *http.Server
	served  chan struct{}
	callers *callers
}

// callers records the members that have reached this process at its peer URL. A member keeps dialing
// each peer that it has no connection to.
type callers struct{ calls sync.Map }

// call is a request from one member to another, whose IDs are in etcd's text form.
type call struct{ from, to string }

func (c *callers) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if to := r.Header.Get("X-Raft-To"); to != "" {
		c.calls.Store(call{from: r.Header.Get("X-Server-From"), to: to}, true)
	}
	http.NotFound(w, r)
}

// areMajority reports whether a majority of the voters dialed the given member and reached this process
// instead. That member then cannot be running at the same URL.
func (c *callers) areMajority(members []Info, dialed Info) bool {
	var voters, reached int
	for _, m := range members {
		if !m.Votes() {
			continue
		}
		voters++
		if _, ok := c.calls.Load(call{from: types.ID(m.id).String(), to: types.ID(dialed.id).String()}); ok {
			reached++
		}
	}
	return reached > voters/2
}

func serveEmptyMember(cfg *config.Config, settings *embed.Config, identity *identity) (*emptyMemberServer, error) {
	at := settings.ListenPeerUrls[0]
	listener, err := (&net.ListenConfig{}).Listen(context.Background(), "tcp", at.Host)
	if err != nil {
		return nil, err
	}
	if at.Scheme == "https" {
		security, err := settings.PeerTLSInfo.ServerConfig()
		if err != nil {
			_ = listener.Close()
			return nil, fmt.Errorf("could not load the store's certificates: %w", err)
		}
		listener = tls.NewListener(listener, security)
	}
	callers := new(callers)
	mux := http.NewServeMux()
	mux.Handle("/", callers)
	mux.HandleFunc(emptyMemberPath, func(w http.ResponseWriter, _ *http.Request) {
		info := emptyMemberInfo{
			Node:     cfg.Node,
			Cluster:  cfg.Namespace + "/" + cfg.Cluster,
			Identity: identity.get(),
			Members:  initialMembers(cfg),
		}
		_ = json.NewEncoder(w).Encode(info) // fails only if the client has disconnected
	})
	v := &emptyMemberServer{
		server:  &http.Server{Handler: mux, ReadTimeout: requestTimeout, WriteTimeout: requestTimeout},
		served:  make(chan struct{}),
		callers: callers,
	}
	go func() {
		_ = v.server.Serve(listener) // returns when close is called
		close(v.served)
	}()
	return v, nil
}

// close stops the server and releases the peer address.
func (v *emptyMemberServer) close() {
	_ = v.server.Close()
	<-v.served
}

// probePeers probes all other members concurrently and returns their states by name.
func probePeers(ctx context.Context, cfg *config.Config) (map[string]peerState, error) {
	peers := maps.Clone(cfg.DCS.Embedded.Members)
	delete(peers, cfg.Node)
	return probeMembers(ctx, cfg, peers)
}

// peerClient returns a client for the members' peer ports. The caller must close its idle connections.
func peerClient(cfg *config.Config) (*http.Client, error) {
	files := cfg.DCS.TLS
	security := transport.TLSInfo{CertFile: files.CertFile, KeyFile: files.KeyFile, TrustedCAFile: files.CAFile}
	peerTransport, err := transport.NewTransport(security, time.Second)
	if err != nil {
		return nil, fmt.Errorf("could not load the store's certificates: %w", err)
	}
	peerTransport.Proxy = nil
	return &http.Client{Transport: peerTransport, Timeout: requestTimeout}, nil
}

// probeMembers probes the given peer URLs concurrently and returns the states by node name.
func probeMembers(ctx context.Context, cfg *config.Config, peers map[string]string) (map[string]peerState, error) {
	client, err := peerClient(cfg)
	if err != nil {
		return nil, err
	}
	defer client.CloseIdleConnections()
	var (
		mu     sync.Mutex // protects others
		others = map[string]peerState{}
		wait   sync.WaitGroup
	)
	for node, peer := range peers {
		wait.Go(func() {
			result := probePeer(ctx, client, peer, emptyMemberInfo{Node: node, Cluster: cfg.Namespace + "/" + cfg.Cluster})
			mu.Lock()
			defer mu.Unlock()
			others[node] = result
		})
	}
	wait.Wait()
	return others, nil
}

// probePeer probes one member. For safety, any response other than the expected emptyMemberInfo
// counts as a member with data.
func probePeer(ctx context.Context, client *http.Client, peer string, want emptyMemberInfo) (result peerState) {
	var connected atomic.Bool
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{ConnectDone: func(_, _ string, err error) { connected.Store(err == nil) }})
	var got emptyMemberInfo
	status, _, err := get(ctx, client, peer+emptyMemberPath, &got)
	if err != nil {
		return peerState{err: err, connected: connected.Load()}
	}
	want.Identity = got.Identity
	want.Members = got.Members
	if status == http.StatusOK && got == want {
		return peerState{reachable: true, empty: true, identity: got.Identity, members: got.Members}
	}
	if status == statusRevoked {
		return peerState{reachable: true, refuses: true}
	}
	_, header, err := get(ctx, client, peer+"/members", nil)
	if err != nil {
		return peerState{err: err, connected: connected.Load()}
	}
	return peerState{reachable: true, store: header.Get("X-Etcd-Cluster-Id")}
}

// get sends a GET request. A body that cannot be decoded is not an error; see probePeer.
func get(ctx context.Context, client *http.Client, url string, into any) (int, http.Header, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return 0, nil, err
	}
	response, err := client.Do(request)
	if err != nil {
		return 0, nil, err
	}
	defer response.Body.Close() //nolint:errcheck // read only
	if into != nil {
		_ = json.NewDecoder(io.LimitReader(response.Body, 4<<10)).Decode(into)
	}
	return response.StatusCode, response.Header, nil
}
