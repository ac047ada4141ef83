package etcd

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/balancer/base"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/status"
)

// route selects the member that receives a store's calls. It sticks to one member until that member
// stops responding or reports that it cannot serve, and then moves to the next connected endpoint.
//
// With gRPC's round-robin balancing, every third call would go to an unresponsive member until
// keepalive pings detected it, and a lease cannot survive that many failed renewals.
type route struct {
	mu        sync.Mutex
	preferred string   // address in use; empty means the first
	known     []string // all addresses, in endpoint order
	onSwitch  func()   // called, without mu, after switching members

	preferFirst bool      // see Config.PreferFirst
	left        string    // the member that was just abandoned, until Store.reroute has found a responsive one
	probed      time.Time // when Store.reroute last probed members
	returned    time.Time // when Store.reroute last switched to the first member
	returnedIn  uint64    // the Raft term at that time
}

type routeKey struct{}

// with returns a context whose calls use this route.
func (r *route) with(ctx context.Context) context.Context {
	return context.WithValue(ctx, routeKey{}, r)
}

// choose selects one of the connected addresses and returns its index. It selects the preferred
// member if that is connected, and otherwise the next connected member in endpoint order.
func (r *route) choose(connected []string) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	from := max(slices.Index(r.known, r.preferred), 0)
	for i := range r.known {
		address := r.known[(from+i)%len(r.known)]
		if n := slices.Index(connected, address); n >= 0 {
			r.preferred = address
			return n
		}
	}
	return 0
}

// setMembers sets the ordered list of members.
func (r *route) setMembers(known []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.known = known
}

// leave switches to the next member if the member at the given address is the one in use.
func (r *route) leave(address string) {
	r.mu.Lock()
	i := slices.Index(r.known, address)
	leaves := len(r.known) > 1 && i >= 0 && r.preferred == address
	if leaves {
		r.preferred = r.known[(i+1)%len(r.known)]
		r.left = address
	}
	r.mu.Unlock()
	if leaves {
		r.onSwitch()
	}
}

// shouldSwitch reports whether a finished call shows that the member is unresponsive or cannot
// serve.
func shouldSwitch(ctx context.Context, done balancer.DoneInfo) bool {
	switch status.Code(done.Err) {
	case codes.OK:
		return false
	case codes.Unavailable, codes.Unknown, codes.Internal, codes.DataLoss, codes.Aborted:
		return true
	case codes.FailedPrecondition:
		return errors.Is(rpctypes.Error(done.Err), rpctypes.Error(rpctypes.ErrGRPCNotSupportedForLearner))
	default:
		return !done.BytesReceived && errors.Is(context.Cause(ctx), context.DeadlineExceeded)
	}
}

// balancerName is the name under which the balancer is registered with gRPC.
const balancerName = "pghad_etcd"

// serviceConfig selects the balancer.
const serviceConfig = `{"loadBalancingConfig": [{"` + balancerName + `": {}}]}`

func init() { //nolint:gochecknoinits // gRPC requires balancers to be registered during init.
	balancer.Register(balancerBuilder{})
}

// balancerBuilder builds balancers that follow each call's route.
type balancerBuilder struct{}

func (balancerBuilder) Name() string { return balancerName }

func (balancerBuilder) Build(cc balancer.ClientConn, opts balancer.BuildOptions) balancer.Balancer {
	order := &order{}
	return memberBalancer{
		Balancer: base.NewBalancerBuilder(balancerName, order, base.Config{}).Build(cc, opts),
		order:    order,
	}
}

// memberBalancer keeps a connection to each member.
type memberBalancer struct {
	balancer.Balancer
	order *order
}

// UpdateClientConnState flattens the endpoints from etcd's resolver into the address list that the
// base balancer expects.
func (b memberBalancer) UpdateClientConnState(s balancer.ClientConnState) error {
	s.ResolverState.Addresses = nil
	var known []string
	for _, endpoint := range s.ResolverState.Endpoints {
		for _, address := range endpoint.Addresses {
			s.ResolverState.Addresses = append(s.ResolverState.Addresses, address)
			known = append(known, key(address))
		}
	}
	b.order.set(known)
	return b.Balancer.UpdateClientConnState(s)
}

// key distinguishes members that have the same address but different server names.
func key(address resolver.Address) string { return address.Addr + " " + address.ServerName }

// order holds the member order and builds pickers for the connected members.
type order struct {
	mu    sync.Mutex
	known []string
}

func (o *order) set(known []string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.known = known
}

// Build implements base.PickerBuilder.
func (o *order) Build(info base.PickerBuildInfo) balancer.Picker {
	o.mu.Lock()
	defer o.mu.Unlock()
	p := &picker{known: o.known}
	for _, address := range o.known {
		for conn, sub := range info.ReadySCs { // at most one connection has this address
			if key(sub.Address) == address {
				p.connected = append(p.connected, address)
				p.conns = append(p.conns, conn)
			}
		}
	}
	if len(p.conns) == 0 {
		return base.NewErrPicker(balancer.ErrNoSubConnAvailable)
	}
	return p
}

// picker chooses among the currently connected members.
type picker struct {
	known     []string
	connected []string
	conns     []balancer.SubConn
}

func (p *picker) Pick(info balancer.PickInfo) (balancer.PickResult, error) {
	if member, ok := info.Ctx.Value(pinKey{}).(*pin); ok {
		return member.pick(p)
	}
	r, ok := info.Ctx.Value(routeKey{}).(*route)
	if !ok {
		return balancer.PickResult{SubConn: p.conns[0]}, nil
	}
	r.setMembers(p.known)
	i := r.choose(p.connected)
	return balancer.PickResult{SubConn: p.conns[i], Done: func(done balancer.DoneInfo) {
		if shouldSwitch(info.Ctx, done) {
			r.leave(p.connected[i])
		}
	}}, nil
}

// pin sends a call over the existing connection to one member, and fails it if there is none.
type pin struct {
	address string      // host:port
	used    atomic.Bool // the member was connected
}

type pinKey struct{}

func newPin(endpoint string) *pin {
	if _, address, isURL := strings.Cut(endpoint, "://"); isURL {
		endpoint, _, _ = strings.Cut(address, "/")
	}
	return &pin{address: endpoint}
}

// with returns a context whose calls go to the pinned member.
func (m *pin) with(ctx context.Context) context.Context { return context.WithValue(ctx, pinKey{}, m) }

func (m *pin) pick(p *picker) (balancer.PickResult, error) {
	i := slices.IndexFunc(p.connected, func(key string) bool { return strings.HasPrefix(key, m.address+" ") })
	if i < 0 {
		return balancer.PickResult{}, status.Errorf(codes.Unavailable, "not connected to %s", m.address)
	}
	m.used.Store(true)
	return balancer.PickResult{SubConn: p.conns[i]}, nil
}
