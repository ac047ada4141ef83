package embedded

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/statedir"
	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/internal/safeguard"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
)

// A repair declares the members that are not running lost, and records that in the repaired store.
// Those members may still have a majority of the old store, so they would not notice the repair by
// themselves. Every agent therefore queries the members that it has recorded; see Monitor.Inquire.

// NotRunning returns the other members that a repair on this node would declare lost.
func NotRunning(ctx context.Context, cfg *config.Config) []string {
	running := Probe(ctx, cfg)
	members := slices.Sorted(maps.Keys(Current(cfg).DCS.Embedded.Members))
	return slices.DeleteFunc(members, func(node string) bool { return node == cfg.Node || running[node] })
}

// repairRequest is the content of repairMark. Earlier releases leave that file empty.
type repairRequest struct {
	ID     string        `json:"id"`
	Repair stored.Repair `json:"repair"`
}

// requestRepair writes repairMark.
func requestRepair(cfg *config.Config, lost []string) error {
	request := repairRequest{ID: rand.Text(), Repair: stored.Repair{
		Format: stored.Format, Node: cfg.Node, PeerURL: cfg.DCS.Embedded.Members[cfg.Node], At: time.Now().UTC(), Lost: lost,
	}}
	return writeForMember(cfg, repairMark, stored.Encode(request))
}

// writeForMember writes a file in the member's directory, with the owner of that directory so that the
// member can read it.
func writeForMember(cfg *config.Config, name string, data []byte) error {
	dir := cfg.DCS.Embedded.DataDir
	info, err := os.Stat(dir)
	if err != nil {
		return err
	}
	return durable.WriteFile(filepath.Join(dir, name), data, func(file *os.File) error {
		if owner, ok := info.Sys().(*syscall.Stat_t); ok && os.Geteuid() == 0 {
			return file.Chown(int(owner.Uid), int(owner.Gid))
		}
		return nil
	})
}

// recordRepair copies the request in repairMark to the repaired store.
func recordRepair(ctx context.Context, cfg *config.Config, server *etcdserver.EtcdServer) error {
	path := filepath.Join(cfg.DCS.Embedded.DataDir, repairMark)
	if info, err := os.Stat(path); err != nil || info.Size() == 0 {
		return nil // Nothing was declared.
	}
	var request repairRequest
	data, err := os.ReadFile(path) //nolint:gosec // in the member's directory
	if err == nil {
		err = json.Unmarshal(data, &request)
	}
	if err != nil {
		return fmt.Errorf("could not read %s: %w", path, err)
	}
	keys, err := record.NewKeys(cfg.Namespace, cfg.Cluster)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	_, err = server.Put(ctx, &pb.PutRequest{Key: []byte(keys.Repair(request.ID)), Value: stored.Encode(request.Repair)})
	return err
}

// Recorded returns the other members that this node saw in its store last. It returns false if the
// node has saved no list for the configured store.
func Recorded(cfg *config.Config) (nodes []string, known bool) {
	list, valid := readMembership(cfg)
	if !valid {
		return nil, false
	}
	delete(list.Peers, cfg.Node)
	return slices.Sorted(maps.Keys(list.Peers)), true
}

// Report is a recorded member's view of this node.
type Report struct {
	// Repairs is set only while a repair excludes this node from the member's store. It lists all
	// repairs of that store, oldest first.
	Repairs []stored.Repair
	// Refused is true if the cluster's CA was replaced without this node, and the member either
	// refuses the node's certificate or reports the node as lost. That report is not authenticated.
	Refused bool

	data fs.FileInfo // the directory of this node's member before the query, or nil
}

// inquiryTimeout allows for a slow network, because an inquiry takes about ten round trips.
const inquiryTimeout = 4 * requestTimeout

// inquire performs Monitor.Inquire over new connections.
func inquire(ctx context.Context, cfg *config.Config, list membershipList, node string) (Report, error) {
	ctx, cancel := context.WithTimeout(ctx, inquiryTimeout)
	defer cancel()
	options, err := clientOptions(cfg, []string{list.Clients[node]})
	if err != nil {
		return Report{}, err
	}
	verified := true
	if options.TLS != nil && cfg.DCS.TLS.CAFile != "" {
		seen, err := handshake(ctx, cfg, options.TLS, list.Peers[node])
		switch {
		case err != nil:
			return Report{}, err
		case seen.successor && seen.refuses:
			return Report{Refused: true}, nil
		case seen.successor && !seen.trusted: // the replacement of the CA is not finished
			verified = false
			options.TLS.InsecureSkipVerify = true //nolint:gosec // see above
		}
	}
	data, _ := os.Stat(filepath.Join(cfg.DCS.Embedded.DataDir, "member")) // nil if there is none
	client, err := clientv3.New(options)
	if err != nil {
		return Report{}, err
	}
	defer client.Close() //nolint:errcheck // the client is no longer needed
	repairs, err := readExclusion(ctx, cfg, client, list)
	if err != nil || !verified {
		return Report{Refused: len(repairs) > 0}, err
	}
	return Report{Repairs: repairs, data: data}, nil
}

// readExclusion returns the value of Report.Repairs. Both reads are linearizable, so a member that
// lags cannot miss that this node has joined again.
func readExclusion(ctx context.Context, cfg *config.Config, client *clientv3.Client, list membershipList) ([]stored.Repair, error) {
	members, err := client.MemberList(ctx)
	if err != nil || includesNode(cfg, members.Members) {
		return nil, err
	}
	now, err := readRecords(ctx, cfg, client)
	// A copy of the cluster that was repaired at another address has the same names and certificates.
	// Its repair must not stop this cluster, even if a recorded member has strayed into its store.
	excludes := func(r stored.Repair) bool {
		return slices.Contains(r.Lost, cfg.Node) && list.Peers[r.Node] == r.PeerURL
	}
	if err != nil || !slices.ContainsFunc(now.Repairs, excludes) {
		return nil, err
	}
	// A node that has rejoined since is listed with its former address while it is moving to a new one.
	_, lost := safeguard.DeclaredLost(cfg.Node, NodeState(cfg), now.Repairs)
	if !lost && slices.ContainsFunc(members.Members, func(m *pb.Member) bool { return m.Name == cfg.Node }) {
		return nil, nil
	}
	return now.Repairs, nil
}

// includesNode reports whether one of the members has this node's peer URL.
func includesNode(cfg *config.Config, members []*pb.Member) bool {
	own := cfg.DCS.Embedded.Members[cfg.Node]
	return slices.ContainsFunc(members, func(m *pb.Member) bool { return slices.Contains(m.PeerURLs, own) })
}

func readRecords(ctx context.Context, cfg *config.Config, client *clientv3.Client) (stored.Cluster, error) {
	keys, err := record.NewKeys(cfg.Namespace, cfg.Cluster)
	if err != nil {
		return stored.Cluster{}, err
	}
	response, err := client.Get(ctx, keys.Prefix(), clientv3.WithPrefix())
	if err != nil {
		return stored.Cluster{}, err
	}
	var kvs []dcs.KV
	for _, kv := range response.Kvs {
		kvs = append(kvs, toKV(kv))
	}
	return stored.Parse(keys, kvs), nil
}

func toKV(kv *mvccpb.KeyValue) dcs.KV {
	return dcs.KV{
		Key:      string(kv.Key),
		Value:    kv.Value,
		Revision: dcs.Revision(kv.ModRevision),    //nolint:gosec // revisions are positive
		Created:  dcs.Revision(kv.CreateRevision), //nolint:gosec // revisions are positive
	}
}

// peerTLS describes the TLS configuration of another member.
type peerTLS struct {
	trusted   bool // this node trusts the member's CA
	successor bool // that CA replaces one that this node trusts
	refuses   bool // the member does not trust this node's CA
}

// handshake inspects the TLS configuration at a member's peer URL, and sends no data.
func handshake(ctx context.Context, cfg *config.Config, security *tls.Config, peerURL string) (found peerTLS, err error) {
	peer, err := url.Parse(peerURL)
	if err != nil {
		return found, err
	}
	bundle, err := os.ReadFile(cfg.DCS.TLS.CAFile)
	if err != nil {
		return found, err
	}
	own, err := tls.LoadX509KeyPair(cfg.DCS.TLS.CertFile, cfg.DCS.TLS.KeyFile)
	if err != nil {
		return found, err
	}
	dialer := tls.Dialer{Config: &tls.Config{
		MinVersion:         tls.VersionTLS13, // the handshake then completes before the server checks the client
		InsecureSkipVerify: true,             //nolint:gosec // the certificate is inspected below
		GetClientCertificate: func(request *tls.CertificateRequestInfo) (*tls.Certificate, error) {
			found.refuses = request.SupportsCertificate(&own) != nil
			return &own, nil
		},
	}}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout) // A dead host must not delay the next inquiry.
	defer cancel()
	conn, err := dialer.DialContext(ctx, "tcp", peer.Host)
	if err != nil {
		return found, err
	}
	defer conn.Close()                                             //nolint:errcheck // nothing was sent
	cert := conn.(*tls.Conn).ConnectionState().PeerCertificates[0] //nolint:forcetypeassert,errcheck // documented by tls.Dialer
	_, untrusted := cert.Verify(x509.VerifyOptions{Roots: security.RootCAs})
	found.trusted = untrusted == nil
	found.successor = certs.IssuedBySuccessor(cert, bundle)
	return found, nil
}

// HasOldData reports whether this node's member still has the data of the store from before the
// repair. A member that has joined the repaired store since the report has another directory.
func (r Report) HasOldData(cfg *config.Config) bool {
	if len(r.Repairs) == 0 || r.data == nil {
		return false
	}
	current, err := os.Stat(filepath.Join(cfg.DCS.Embedded.DataDir, "member"))
	return err == nil && os.SameFile(r.data, current)
}

// RenameOldData renames that data, so that the old store loses this member for good. The member
// must be stopped.
func (r Report) RenameOldData(cfg *config.Config) error {
	if !r.HasOldData(cfg) {
		return nil
	}
	if err := renameData(cfg.DCS.Embedded.DataDir, "removed"); err != nil {
		return err
	}
	return durable.SyncDir(cfg.DCS.Embedded.DataDir)
}

// NodeState returns the node's saved state, or the zero value if it has none that can be read.
func NodeState(cfg *config.Config) localstate.LocalState {
	if !statedir.HasState(cfg) { // FileDisk would create the directory.
		return localstate.LocalState{}
	}
	disk, err := localstate.FileDisk(cfg.Postgres.StateDir)
	if err != nil {
		return localstate.LocalState{}
	}
	state, err := disk.Load()
	if err != nil {
		return localstate.LocalState{}
	}
	return state
}

// lostRetryInterval is the interval at which a member checks whether its node is still a stray.
const lostRetryInterval = 5 * time.Second

// checkNotLost returns what the member is waiting for if its node was declared lost and cannot
// rejoin the cluster. The operator will shut down or reset such hosts, so the majority of the
// repaired store must not depend on them.
func checkNotLost(ctx context.Context, cfg *config.Config, now stored.Cluster) (why string) {
	state := NodeState(cfg)
	if err := safeguard.JudgeNode(cfg.Node, state, safeguard.Remembered(state), now); errors.Is(err, safeguard.ErrLost) {
		_ = timectx.Pause(ctx, lostRetryInterval) // The caller notices a cancellation.
		return "an operator, because " + err.Error()
	}
	return ""
}
