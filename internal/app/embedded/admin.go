package embedded

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver"
	"google.golang.org/grpc"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/timectx"
)

// ErrMajority indicates that a majority of the members is available, so the store needs no repair.
var ErrMajority = errors.New("a majority of the members is available; there is nothing to repair")

// ErrNoMember indicates that a node is not a member of the embedded etcd.
var ErrNoMember = errors.New("the embedded etcd has no member of that name")

// ErrNeeded indicates that a change would leave the embedded etcd without a majority.
var ErrNeeded = errors.New("the embedded etcd would lose its majority")

// These are the values of Info.State.
const (
	stateLeader     = "leader"
	stateMember     = "member"
	stateLearner    = "learner" // does not vote
	stateSilent     = "silent"
	stateNotStarted = "not started"
)

// Info describes one member. Its JSON format is stable.
type Info struct {
	Node    string `json:"node"`
	State   string `json:"state"`
	URL     string `json:"peer_url"`
	Size    int64  `json:"size_bytes"` // database size, or 0 if unknown
	Version string `json:"version"`
	Problem string `json:"problem"`

	id        uint64
	learner   bool
	clientURL string
	expected  string // the node that is configured with the URL of a member that has never started
}

func newInfo(name string, peerURLs, clientURLs []string) Info {
	info := Info{Node: name, URL: strings.Join(peerURLs, ",")}
	if len(clientURLs) > 0 {
		info.clientURL = clientURLs[0]
	}
	return info
}

// Votes reports whether the member counts toward the size of a majority.
func (i Info) Votes() bool { return !i.learner }

// Responds reports whether the member is running and reachable.
func (i Info) Responds() bool { return i.State != stateSilent && i.State != stateNotStarted }

// listens reports whether a process accepts connections at the member's peer URL.
func (i Info) listens(ctx context.Context) bool {
	peer, err := url.Parse(i.URL)
	if err != nil {
		return false
	}
	conn, err := (&net.Dialer{Timeout: time.Second}).DialContext(ctx, "tcp", peer.Host)
	return err == nil && conn.Close() == nil
}

// ClientURL returns the member's endpoint, or "" if it has never started.
func (i Info) ClientURL() string { return i.clientURL }

// Address returns the host in the member's peer URL.
func (i Info) Address() string {
	peer, err := url.Parse(i.URL)
	if err != nil {
		return ""
	}
	return peer.Hostname()
}

// Name returns the member's node name. For a member that has never started, it returns the node that
// is configured with the member's URL, or else the member's address.
func (i Info) Name() string { return cmp.Or(i.Node, i.expected, i.Address()) }

// hasName reports whether an operator can refer to the member by the given name or address.
func (i Info) hasName(name string) bool {
	return name == i.Name() || i.Node == "" && name == i.Address()
}

// Members lists the members and queries the status of each. It requires a majority.
func Members(ctx context.Context, cfg *config.Config) ([]Info, error) {
	client, err := connect(cfg, Current(cfg).DCS.Endpoints)
	if err != nil {
		return nil, err
	}
	defer client.Close() //nolint:errcheck // the client is no longer needed
	return listMembers(ctx, cfg, client)
}

func listMembers(ctx context.Context, cfg *config.Config, client *clientv3.Client) ([]Info, error) {
	requestCtx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	// A member that is cut off from the leader would hold the request until it times out. This
	// makes it fail at once, so that the next attempt goes to another member.
	requestCtx = clientv3.WithRequireLeader(requestCtx)
	list, err := client.MemberList(requestCtx)
	for errors.Is(err, rpctypes.ErrNoLeader) && timectx.Pause(requestCtx, pollInterval/10) == nil {
		list, err = client.MemberList(requestCtx)
	}
	if err != nil {
		return nil, fmt.Errorf("could not list the members of the embedded etcd: no majority is available: %s", rpctypes.ErrorDesc(err))
	}
	return inspectAll(cfg, list.Members, func(endpoint string) (*pb.StatusResponse, error) {
		return statusOf(ctx, client, endpoint, cfg.Timing.Request)
	}), nil
}

// statusFunc queries the status of the member at a client URL.
type statusFunc func(endpoint string) (*pb.StatusResponse, error)

// inspectAll queries the members concurrently, and returns them sorted by name.
func inspectAll(cfg *config.Config, members []*pb.Member, query statusFunc) []Info {
	all := make([]Info, len(members))
	var wait sync.WaitGroup
	for i, m := range members {
		wait.Go(func() { all[i] = inspect(m, query) })
	}
	wait.Wait()
	nameUnstarted(all, Current(cfg).DCS.Embedded.Members)
	nameUnstarted(all, cfg.DCS.Embedded.Members)
	slices.SortFunc(all, func(a, b Info) int { return cmp.Compare(a.Name(), b.Name()) })
	return all
}

// nameUnstarted looks up the members that have never started, whose names etcd does not know, in a
// map from node names to peer URLs. It never gives two members the same name.
func nameUnstarted(members []Info, peers map[string]string) {
	for node, url := range peers {
		i := slices.IndexFunc(members, func(m Info) bool { return m.Node == "" && m.expected == "" && m.URL == url })
		if i >= 0 && !slices.ContainsFunc(members, func(m Info) bool { return m.Name() == node }) {
			members[i].expected = node
		}
	}
}

// inspect queries the status of one member.
func inspect(m *pb.Member, query statusFunc) Info {
	info := newInfo(m.Name, m.PeerURLs, m.ClientURLs)
	info.id = m.ID
	info.learner = m.IsLearner
	if info.clientURL == "" {
		info.State = stateNotStarted
		info.Problem = "added, but has not joined yet"
		return info
	}
	status, err := query(info.clientURL)
	if err == nil && status.GetHeader().GetMemberId() != m.ID {
		err = errors.New("another member is running at its address")
	}
	if err != nil {
		info.State = stateSilent
		info.Problem = rpctypes.ErrorDesc(err)
		return info
	}
	info.State = stateMember
	info.Size = status.DbSize
	info.Version = status.Version
	info.Problem = strings.Join(status.Errors, "; ")
	switch {
	case m.IsLearner:
		info.State = stateLearner
		info.Problem = cmp.Or(info.Problem, "still catching up, and does not vote yet")
	case status.Leader == m.ID:
		info.State = stateLeader
	}
	return info
}

// statusOf is like Client.Status, but fails immediately if the connection is refused.
func statusOf(ctx context.Context, client *clientv3.Client, endpoint string, timeout time.Duration) (*pb.StatusResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	conn, err := client.Dial(endpoint)
	if err != nil {
		return nil, err
	}
	defer conn.Close() //nolint:errcheck // the result is already known
	return pb.NewMaintenanceClient(conn).Status(ctx, &pb.StatusRequest{}, grpc.WaitForReady(false))
}

// countVoters returns the number of voting members other than the one with the given name, how many
// of them respond, and the names of those that do not.
func countVoters(members []Info, except string) (voters, responding int, down []string) {
	for _, m := range members {
		switch {
		case !m.Votes() || m.Name() == except:
			continue
		case m.Responds():
			responding++
		default:
			down = append(down, m.Name())
		}
		voters++
	}
	return voters, responding, down
}

// checkMajority returns ErrNeeded unless the members other than node are a majority of a cluster
// that has them and the given number of additional voters.
func checkMajority(members []Info, node string, additional int) error {
	voters, responding, down := countVoters(members, node)
	switch {
	case responding > (voters+additional)/2:
		return nil
	case len(down) > 0:
		return fmt.Errorf("%w; first start or replace %s", ErrNeeded, strings.Join(down, " and "))
	}
	return fmt.Errorf("%w; first add another node", ErrNeeded)
}

// CheckJoin returns ErrNeeded if the store would have no majority while the node is being added,
// replaced or moved. etcd rejects such a change, unless the cluster has only one other member.
func CheckJoin(members []Info, node string) error {
	voters, _, _ := countVoters(members, node)
	isMember := slices.ContainsFunc(members, func(m Info) bool { return m.Node == node })
	joinsSingleMember := voters == 1 && !isMember
	if voters == 0 || joinsSingleMember {
		return nil
	}
	return checkMajority(members, node, 1)
}

// Remove removes the member with the given name, or with the given address if it has never started.
// It returns ErrNeeded if the remaining members would have no majority, and succeeds only after
// verifying that the member is no longer listed.
func Remove(ctx context.Context, cfg *config.Config, node string) error {
	client, err := connect(cfg, Current(cfg).DCS.Endpoints)
	if err != nil {
		return err
	}
	defer client.Close() //nolint:errcheck // the client is no longer needed
	ctx, cancel := context.WithTimeout(ctx, removalTimeout)
	defer cancel()
	var removing uint64
	for {
		members, err := listMembers(ctx, cfg, client)
		i := slices.IndexFunc(members, func(m Info) bool { return m.hasName(node) && (removing == 0 || m.id == removing) })
		switch {
		case err != nil && removing == 0:
			return fmt.Errorf("%w; %s", err, Diagnose(ctx, cfg))
		case err != nil: // The removal may have caused an election.
		case i < 0 && removing == 0:
			return fmt.Errorf("could not remove member %s: %w", node, ErrNoMember)
		case i < 0:
			return nil
		default:
			if err := checkMajority(members, members[i].Name(), 0); err != nil {
				return fmt.Errorf("cannot remove member %s: %w", node, err)
			}
			removing = members[i].id
			requestCtx, cancel := context.WithTimeout(ctx, requestTimeout)
			_, err = client.MemberRemove(requestCtx, removing)
			cancel()
		}
		if timectx.Pause(ctx, pollInterval) != nil {
			return fmt.Errorf("could not confirm the removal of member %s: %s", node, rpctypes.ErrorDesc(cmp.Or(err, ctx.Err())))
		}
	}
}

// removalTimeout limits the retries of a removal. etcd rejects membership changes for 5 s after
// members have reconnected.
const removalTimeout = 30 * time.Second

// repairMark is the file that requests a member to restart as a single-member cluster.
const repairMark = "repair"

// Repair restarts this node's member as a single-member cluster, and waits until it is ready. The
// other members then rejoin. If the member has no data, and no reachable member has any, the new
// store is empty. Repair returns ErrMajority if the store is still available. The lost nodes are
// recorded in the repaired store; see NotRunning.
func Repair(ctx context.Context, cfg *config.Config, lost ...string) error {
	dir := cfg.DCS.Embedded.DataDir
	if _, err := RepairKeepsData(ctx, cfg); err != nil {
		return err
	}
	if err := NeedsRepair(ctx, cfg); err != nil {
		return err
	}
	mark := filepath.Join(dir, repairMark)
	if err := requestRepair(cfg, lost); err != nil {
		return fmt.Errorf("could not request a repair of the embedded etcd: %w; pghad must be running on this node", err)
	}
	for {
		if _, err := os.Stat(mark); errors.Is(err, os.ErrNotExist) {
			return nil
		}
		if err := timectx.Pause(ctx, pollInterval); err != nil {
			return fmt.Errorf("the repair of the embedded etcd is still pending; it will run as soon as pghad is running on this node: %w", err)
		}
	}
}

// RepairKeepsData reports whether this node's member has data. If it has none, it returns an error
// if another member has, because Repair must run on that node instead.
func RepairKeepsData(ctx context.Context, cfg *config.Config) (bool, error) {
	dir := cfg.DCS.Embedded.DataDir
	if exists, err := hasData(dir); exists || err != nil {
		return exists, err
	}
	peers, err := probePeers(ctx, Current(cfg))
	for _, name := range slices.Sorted(maps.Keys(peers)) {
		if peers[name].reachable && !peers[name].empty {
			return false, fmt.Errorf("cannot repair the embedded etcd: %s contains no etcd data; run this command on %s, which has the data", dir, name)
		}
	}
	return false, err
}

// NeedsRepair returns ErrMajority if the store is available.
func NeedsRepair(ctx context.Context, cfg *config.Config) error {
	if _, err := Members(ctx, cfg); err == nil {
		return ErrMajority
	}
	return ctx.Err()
}

// wantsRepair reports whether an operator has requested a repair.
func wantsRepair(cfg *config.Config) bool {
	_, err := os.Stat(filepath.Join(cfg.DCS.Embedded.DataDir, repairMark))
	return err == nil
}

// awaitRepair closes the requested channel when an operator requests a repair or a restore. If the
// member was started to perform a repair, that repair request is ignored.
func awaitRepair(ctx context.Context, cfg *config.Config, server *etcdserver.EtcdServer, requested chan<- struct{}) {
	repairing := server.Cfg.ForceNewCluster
	for !wantsRestore(cfg) && (repairing || !wantsRepair(cfg)) {
		if timectx.AwaitTick(ctx, pollInterval) != nil {
			return
		}
		// Once the first request has been removed, any request is a new one.
		repairing = repairing && wantsRepair(cfg)
	}
	close(requested)
}

// finishRepair records the repair and removes the request once the single-member cluster is ready.
func finishRepair(ctx context.Context, cfg *config.Config, server *etcdserver.EtcdServer, logger *slog.Logger) {
	select {
	case <-server.ReadyNotify():
	case <-ctx.Done():
		return
	}
	for err := recordRepair(ctx, cfg, server); err != nil; err = recordRepair(ctx, cfg, server) {
		logger.WarnContext(ctx, "could not record the repair of the embedded etcd; retrying", "error", err)
		if timectx.Pause(ctx, requestTimeout) != nil {
			return
		}
	}
	err := os.Remove(filepath.Join(cfg.DCS.Embedded.DataDir, repairMark))
	logger.WarnContext(ctx, "embedded etcd restarted as a single-member cluster, as requested; the other members will rejoin", "error", err)
}
