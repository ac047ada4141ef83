package embedded

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.etcd.io/etcd/client/pkg/v3/types"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"
	"go.etcd.io/etcd/server/v3/etcdserver"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
)

const (
	pollInterval = 500 * time.Millisecond
	// requestTimeout limits one request to other members.
	requestTimeout = 3 * time.Second
)

// bootstrapOrJoin waits until a member without data can start, and sets its initial cluster in
// settings.
//
// A new cluster is created only when every member reports that it has no data, because an
// unreachable member might hold the records. All of them must also have the same member list, which
// is not the case if the membership has changed since some of them were configured. The member whose name sorts first generates an
// identity, and no member starts until all of them have learned it. etcd derives the member IDs
// from that identity and the addresses, so neither a later cluster nor a member that has lost its
// data can be mistaken for the original.
//
// If a cluster already exists, the member joins it, which requires a majority of the existing
// members. Any entry under its name is removed, and it is added with a new ID for its new data. It
// starts as a non-voting learner, so joining never makes a majority harder to reach.
func bootstrapOrJoin(ctx context.Context, configured *config.Config, settings *embed.Config, logger *slog.Logger) error {
	cfg := Current(configured)
	if err := renameData(cfg.DCS.Embedded.DataDir, "unusable"); err != nil {
		return err
	}
	identity, err := openIdentity(cfg)
	if err != nil {
		return err
	}
	listener, err := serveEmptyMember(cfg, settings, identity)
	if err != nil {
		return err
	}
	defer listener.close()
	logged := ""
	for ; !wantsRestore(cfg); cfg = Current(configured) { // A surplus member can outwait all the others.
		if wantsRepair(cfg) {
			settings.ClusterState = embed.ClusterStateFlagNew
			settings.InitialCluster = onlyMember(cfg)
			settings.InitialClusterToken = token(cfg, rand.Text())
			return identity.forget()
		}
		why, err := tryBootstrapOrJoin(ctx, cfg, settings, identity, listener.callers)
		if err != nil {
			return err
		}
		if why == "" {
			// A member must never start twice with the same ID and empty data.
			return identity.forget()
		}
		level := slog.LevelWarn
		interval := pollInterval
		if why == roomInZone {
			level = slog.LevelInfo
			interval = zoneCheckInterval
		}
		if why != logged {
			logged = why
			logger.Log(ctx, level, "embedded etcd member has no data and is waiting to bootstrap or join", "for", why)
		}
		if err := timectx.Pause(ctx, interval); err != nil {
			return err
		}
	}
	return errRestored
}

// roomInZone describes the condition under which a surplus member can join.
const roomInZone = "room in its zone, which must have fewer than half of the votes; until then, this node uses the other members"

// errRestored interrupts bootstrapOrJoin when a snapshot has been restored.
var errRestored = errors.New("a snapshot was restored")

// tryBootstrapOrJoin makes one attempt to bootstrap or join the etcd cluster. It returns a
// description of what the member is waiting for, or an empty string if the member can start.
func tryBootstrapOrJoin(ctx context.Context, cfg *config.Config, settings *embed.Config, identity *identity, callers *callers) (why string, err error) {
	peerStates, err := probePeers(ctx, cfg)
	if err != nil {
		return "", err
	}
	own := identity.get()
	var (
		unreachable, uninformed, disagreeing []string
		storeExists                          bool
	)
	for _, name := range slices.Sorted(maps.Keys(peerStates)) {
		other := peerStates[name]
		switch {
		case !other.reachable:
			unreachable = append(unreachable, name)
		case !other.empty && own != "" && other.store == storeID(cfg, own):
			configureBootstrap(cfg, settings, own) // That member has started, so all members know the identity.
			return "", nil
		case !other.empty:
			storeExists = true
		case other.members != "" && other.members != initialMembers(cfg):
			disagreeing = append(disagreeing, name)
		case other.identity != own:
			uninformed = append(uninformed, name)
		}
	}
	first := slices.Min(slices.Collect(maps.Keys(cfg.DCS.Embedded.Members)))
	switch {
	case storeExists:
		return join(ctx, cfg, settings, callers), nil
	case len(unreachable) > 0:
		return strings.Join(unreachable, ", ") + " to respond, in case the store's data is there; " + describeStates(peerStates), nil
	case len(disagreeing) > 0:
		return strings.Join(disagreeing, ", ") + " to create the store, because the member lists differ; " +
			`compare dcs.embedded.members on the nodes, or see "Embedded etcd" in /usr/share/doc/pghad/docs/store.md`, nil
	case first != cfg.Node && peerStates[first].identity != own:
		return "all members to confirm that no store exists yet", identity.set(peerStates[first].identity)
	case len(uninformed) > 0:
		return "all members to confirm that no store exists yet", nil
	}
	configureBootstrap(cfg, settings, own)
	return "", nil
}

// onlyMember returns a cluster of only this member in etcd's initial-cluster format.
func onlyMember(cfg *config.Config) string {
	return cfg.Node + "=" + cfg.DCS.Embedded.Members[cfg.Node]
}

// configureBootstrap configures the member as an initial member of a new cluster.
func configureBootstrap(cfg *config.Config, settings *embed.Config, identity string) {
	settings.ClusterState = embed.ClusterStateFlagNew
	settings.InitialCluster = initialMembers(cfg)
	settings.InitialClusterToken = token(cfg, identity)
}

func token(cfg *config.Config, identity string) string {
	return cfg.Namespace + "/" + cfg.Cluster + "/" + identity
}

// initialMembers returns all configured members in etcd's initial-cluster format.
func initialMembers(cfg *config.Config) string {
	var all []string
	for _, name := range slices.Sorted(maps.Keys(cfg.DCS.Embedded.Members)) {
		all = append(all, name+"="+cfg.DCS.Embedded.Members[name])
	}
	return strings.Join(all, ",")
}

// storeID returns the cluster ID that etcd derives from the given identity.
func storeID(cfg *config.Config, identity string) string {
	urls, err := types.NewURLsMap(initialMembers(cfg))
	if err != nil {
		return "" // already validated
	}
	cluster, err := membership.NewClusterFromURLsMap(zap.NewNop(), token(cfg, identity), urls)
	if err != nil {
		return ""
	}
	return cluster.ID().String()
}

// join adds this member to the existing cluster. It returns what the member is waiting for, or an
// empty string on success.
func join(ctx context.Context, cfg *config.Config, settings *embed.Config, callers *callers) (why string) {
	client, err := connect(cfg, others(cfg))
	if err != nil {
		return err.Error()
	}
	defer client.Close() //nolint:errcheck // the client is no longer needed
	members, err := listMembers(ctx, cfg, client)
	if err != nil {
		return "a majority of the members that have data; " + Diagnose(ctx, cfg)
	}
	requestCtx, cancel := context.WithTimeout(ctx, 2*requestTimeout)
	defer cancel()
	now, err := readRecords(requestCtx, cfg, client)
	if err != nil {
		return "the other members to respond: " + err.Error()
	}
	if why := checkNotLost(ctx, cfg, now); why != "" {
		return why
	}
	url := cfg.DCS.Embedded.Members[cfg.Node]
	hasDuplicate := slices.ContainsFunc(now.Namesakes, func(n stored.Namesake) bool { return n.Node == cfg.Node })
	for _, m := range members {
		switch {
		case m.Node != cfg.Node && m.URL != url:
		// The two would replace each other indefinitely. A status request can time out on a busy host,
		// whose kernel still accepts connections.
		case m.Responds(), m.URL != url && m.listens(ctx):
			return fmt.Sprintf("pghad to be stopped at %s, where node %s is still running", m.Address(), m.Node)
		// The original keeps its name and its member through a restart, during which it does not respond.
		case m.URL != url && hasDuplicate:
			return "the duplicate of node " + cfg.Node + " to be stopped, or to take over the name; see pghad list"
		// A clone of the host can have the same address on another network, where it cannot see the original.
		case m.URL == url && !callers.areMajority(members, m):
			return "the other members to reach it at " + url + "; check the firewall, and whether this host is a copy of node " + cfg.Node
		default:
			if _, err := client.MemberRemove(requestCtx, m.id); err != nil {
				return "the other members to remove its previous membership: " + err.Error()
			}
		}
	}
	if IsSurplus(cfg, now, members) {
		return roomInZone
	}
	added, err := client.MemberAddAsLearner(requestCtx, []string{url})
	if err != nil {
		return "the other members to add it: " + err.Error()
	}
	settings.ClusterState = embed.ClusterStateFlagExisting
	settings.InitialCluster = initialCluster(added.Members, added.Member.ID, cfg.Node)
	return ""
}

// initialCluster formats the members as etcd's initial-cluster setting. A member that has not
// started yet has no name, so its ID is used.
func initialCluster(members []*pb.Member, own uint64, name string) string {
	var all []string
	for _, m := range members {
		called := m.Name
		switch {
		case m.ID == own:
			called = name
		case called == "":
			called = fmt.Sprintf("%x", m.ID)
		}
		for _, url := range m.PeerURLs {
			all = append(all, called+"="+url)
		}
	}
	return strings.Join(all, ",")
}

// others returns the client endpoints of the other members.
func others(cfg *config.Config) []string {
	endpoints := slices.Clone(Current(cfg).DCS.Endpoints)
	return slices.DeleteFunc(endpoints, func(e string) bool { return e == cfg.DCS.Embedded.Listen })
}

// connect returns an etcd client for the endpoints.
func connect(cfg *config.Config, endpoints []string) (*clientv3.Client, error) {
	options, err := clientOptions(cfg, endpoints)
	if err != nil {
		return nil, err
	}
	client, err := clientv3.New(options)
	if err != nil {
		return nil, fmt.Errorf("could not connect to the embedded etcd: %w", err)
	}
	return client, nil
}

func clientOptions(cfg *config.Config, endpoints []string) (clientv3.Config, error) {
	options := clientv3.Config{
		Endpoints:   endpoints,
		DialTimeout: requestTimeout,
		Logger:      zap.NewNop(),
		DialOptions: []grpc.DialOption{grpc.WithNoProxy()},
	}
	if files := cfg.DCS.TLS; !files.IsZero() {
		security, err := transport.TLSInfo{
			CertFile: files.CertFile, KeyFile: files.KeyFile, TrustedCAFile: files.CAFile, ServerName: files.ServerName,
		}.ClientConfig()
		if err != nil {
			return options, fmt.Errorf("could not load the store's certificates: %w", err)
		}
		options.TLS = security
	}
	return options, nil
}

// promote promotes a learner to a voting member once it has caught up.
func promote(ctx context.Context, server *etcdserver.EtcdServer, logger *slog.Logger) {
	select {
	case <-server.ReadyNotify():
	case <-ctx.Done():
		return
	}
	for server.IsLearner() {
		requestCtx, cancel := context.WithTimeout(ctx, requestTimeout)
		_, err := server.PromoteMember(requestCtx, uint64(server.MemberID()))
		cancel()
		if err == nil {
			logger.InfoContext(ctx, "embedded etcd member has caught up and is now a voting member")
			return
		}
		if timectx.Pause(ctx, pollInterval) != nil {
			return
		}
	}
}

// handleUnexpectedStop returns the error for a member that stopped by itself. If the other members
// have removed it, its data is useless. The data is then renamed, so that the member rejoins at its
// next start.
func handleUnexpectedStop(ctx context.Context, cfg *config.Config, id uint64, cause error) error {
	stopped := fmt.Errorf("embedded etcd member failed: %w", cause)
	client, err := connect(cfg, others(cfg))
	if err != nil {
		return errors.Join(stopped, err)
	}
	defer client.Close() //nolint:errcheck // the client is no longer needed
	requestCtx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	list, err := client.MemberList(requestCtx)
	if err != nil {
		return errors.Join(stopped, err)
	}
	if slices.ContainsFunc(list.Members, func(m *pb.Member) bool { return m.ID == id }) {
		return stopped
	}
	if err := renameData(cfg.DCS.Embedded.DataDir, "removed"); err != nil {
		return err
	}
	return errors.New("embedded etcd member was removed from the cluster; its data was renamed to member.removed, and it will rejoin unless its zone has enough members")
}

// hasData reports whether dir contains etcd WAL files.
func hasData(dir string) (bool, error) {
	entries, err := os.ReadDir(filepath.Join(dir, "member", "wal"))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("could not read the data directory of the embedded etcd: %w", err)
	}
	return slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return strings.HasSuffix(e.Name(), ".wal") }), nil
}

// renameData renames the member's data to member.REASON, replacing an earlier directory of that
// name. It does nothing if there is no data.
func renameData(dir, reason string) error {
	data := filepath.Join(dir, "member")
	if _, err := os.Lstat(data); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	to := data + "." + reason
	if err := os.RemoveAll(to); err != nil {
		return fmt.Errorf("could not remove old data of the embedded etcd member: %w", err)
	}
	if err := os.Rename(data, to); err != nil {
		return fmt.Errorf("could not rename the data of the embedded etcd member: %w", err)
	}
	return nil
}
