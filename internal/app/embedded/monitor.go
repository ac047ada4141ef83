package embedded

import (
	"cmp"
	"context"
	"errors"
	"net/url"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/pghad/pghad/internal/app/config"
)

const (
	// reuseTimeout limits a check over open connections, and so the delay that it adds to the
	// diagnosis of a member that has stopped responding.
	reuseTimeout = time.Second
	// connectionLifetime limits how long an open connection can hide a change of the certificates.
	connectionLifetime = 5 * time.Minute
)

var errNotConnected = errors.New("no open connection to the member")

// Monitor runs an agent's periodic checks of the members. It keeps connections open, because TLS
// handshakes would dominate the CPU usage of an idle node. An open connection is used only to
// confirm that a member is still healthy. Any other result is discarded, and the full check runs
// over new connections, so a stale connection cannot cause a wrong diagnosis.
//
// The zero value is ready to use. A Monitor is safe for concurrent use.
type Monitor struct {
	mu   sync.Mutex            // protects open; never held while blocking
	open map[string]connection // by client URL
}

type connection struct {
	*grpc.ClientConn
	opened time.Time
}

// Members is like the function Members.
func (m *Monitor) Members(ctx context.Context, cfg *config.Config) ([]Info, error) {
	if members, ok := m.healthyMembers(ctx, cfg); ok {
		return members, nil
	}
	m.Close()
	members, err := Members(ctx, cfg)
	if allRespond(members) {
		for _, member := range members {
			m.connect(cfg, member.clientURL)
		}
	}
	return members, err
}

// healthyMembers returns the members if all of them respond over open connections.
func (m *Monitor) healthyMembers(ctx context.Context, cfg *config.Config) (members []Info, ok bool) {
	ctx, cancel := context.WithTimeout(ctx, reuseTimeout)
	defer cancel()
	list, err := m.list(ctx, cmp.Or(cfg.DCS.Embedded.Listen, m.anyEndpoint()))
	if err != nil {
		return nil, false
	}
	members = inspectAll(cfg, list, func(endpoint string) (*pb.StatusResponse, error) {
		conn, err := m.get(endpoint)
		if err != nil {
			return nil, err
		}
		return pb.NewMaintenanceClient(conn).Status(ctx, &pb.StatusRequest{})
	})
	return members, allRespond(members)
}

func allRespond(members []Info) bool {
	return !slices.ContainsFunc(members, func(m Info) bool { return !m.Responds() })
}

// Inquire queries a member from Recorded, at its recorded address. An error means that nothing is
// known. In particular, a server with the certificate of an unrelated CA is ignored.
func (m *Monitor) Inquire(ctx context.Context, cfg *config.Config, node string) (Report, error) {
	recorded, _ := readMembership(cfg)
	endpoint := recorded.Clients[node]
	// There is nothing to report if both sides trust each other's certificates and the member's store
	// includes this node. A member closes its connections when it loads other CAs or is repaired.
	if list, err := m.list(ctx, endpoint); err == nil && includesNode(cfg, list) {
		return Report{}, nil
	}
	m.disconnect(endpoint)
	report, err := inquire(ctx, cfg, recorded, node)
	if err == nil && !report.Refused && len(report.Repairs) == 0 {
		m.connect(cfg, endpoint)
	}
	return report, err
}

// list reads the member list over an open connection. The read is linearizable, so it requires a
// majority, and a member that lags cannot return an outdated list.
func (m *Monitor) list(ctx context.Context, endpoint string) ([]*pb.Member, error) {
	conn, err := m.get(endpoint)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(clientv3.WithRequireLeader(ctx), reuseTimeout)
	defer cancel()
	response, err := pb.NewClusterClient(conn).MemberList(ctx, &pb.MemberListRequest{Linearizable: true})
	return response.GetMembers(), err
}

// connect prepares a connection, which its first request establishes. Errors are left to the next
// full check.
func (m *Monitor) connect(cfg *config.Config, endpoint string) {
	at, invalid := url.Parse(endpoint)
	options, err := clientOptions(cfg, nil)
	if invalid != nil || err != nil {
		return
	}
	security := insecure.NewCredentials()
	if at.Scheme == "https" {
		security = credentials.NewTLS(options.TLS)
	}
	conn, err := grpc.NewClient("passthrough:///"+at.Host, append(options.DialOptions, grpc.WithTransportCredentials(security))...)
	if err != nil {
		return
	}
	m.mu.Lock()
	if m.open == nil {
		m.open = map[string]connection{}
	}
	replaced := m.open[endpoint]
	m.open[endpoint] = connection{conn, time.Now()}
	m.mu.Unlock()
	replaced.close()
}

func (m *Monitor) get(endpoint string) (*grpc.ClientConn, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if conn, ok := m.open[endpoint]; ok && time.Since(conn.opened) < connectionLifetime {
		return conn.ClientConn, nil
	}
	return nil, errNotConnected
}

// anyEndpoint returns the endpoint of an open connection, or "".
func (m *Monitor) anyEndpoint() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	for endpoint := range m.open {
		return endpoint
	}
	return ""
}

func (m *Monitor) disconnect(endpoint string) {
	m.mu.Lock()
	conn := m.open[endpoint]
	delete(m.open, endpoint)
	m.mu.Unlock()
	conn.close()
}

// Close closes the open connections. The Monitor remains usable.
func (m *Monitor) Close() {
	for endpoint := m.anyEndpoint(); endpoint != ""; endpoint = m.anyEndpoint() {
		m.disconnect(endpoint)
	}
}

func (c connection) close() {
	if c.ClientConn != nil {
		_ = c.Close() // only used for reading
	}
}
