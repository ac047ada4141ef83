package testbed

import (
	"context"
	"crypto/tls"
	"fmt"
	"os"
	"strings"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/etcd"
	"github.com/pghad/pghad/dcs/zk"
)

// Store kinds, as used for dcs.type in a configuration file.
const (
	StoreEtcd      = "etcd"
	StoreZooKeeper = "zookeeper"
	StoreEmbedded  = "embedded" // each node runs an etcd member

	// These stores keep each cluster in a single object on one server. See scripts/object-stores.
	StoreKubernetes = "kubernetes"
	StoreConsul     = "consul"
	StoreS3         = "s3"
	StoreDynamoDB   = "dynamodb"
)

// StoreKinds returns all store kinds.
func StoreKinds() []string {
	return []string{StoreEmbedded, StoreEtcd, StoreZooKeeper, StoreKubernetes, StoreConsul, StoreS3, StoreDynamoDB}
}

// StoreConfig configures a Store.
type StoreConfig struct {
	Kind     string   // default: StoreEtcd
	Servers  int      // default: 1; only etcd and ZooKeeper support more; ignored for StoreEmbedded
	Dir      string   // created if necessary
	Settings []string // etcd arguments or zoo.cfg lines that override the defaults
	Net      *Net     // gives each server its own host; nil means loopback
}

// Store is a store of any kind, together with its servers.
type Store struct {
	group[*Server] // empty for StoreEmbedded

	Kind      string
	Endpoints []string    // client endpoints; NewCluster sets them for StoreEmbedded
	Hosts     []string    // the servers' host names on a Net
	TLS       *tls.Config // client TLS configuration, or nil

	Username, Password string // credentials for Open

	object *objectServer // nil unless this is a single-object store
}

// NewStore prepares a store without starting it. It returns an error if the server program is not
// installed.
func NewStore(cfg StoreConfig) (*Store, error) {
	s := &Store{Kind: cfg.Kind}
	if s.Kind == StoreEmbedded {
		return s, nil
	}
	if err := os.MkdirAll(cfg.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("prepare the store: %w", err)
	}
	n := max(cfg.Servers, 1)
	switch s.Kind {
	case "", StoreEtcd:
		cluster, err := NewEtcdCluster(EtcdConfig{Dir: cfg.Dir, Net: cfg.Net, Args: cfg.Settings}, n)
		if err != nil {
			return nil, err
		}
		s.Kind, s.Endpoints = StoreEtcd, cluster.Endpoints()
		for _, m := range cluster.members {
			s.members = append(s.members, m.Server)
		}
	case StoreZooKeeper:
		ensemble, err := NewZooKeeperEnsemble(ZooKeeperConfig{Dir: cfg.Dir, Net: cfg.Net, Settings: cfg.Settings}, n)
		if err != nil {
			return nil, err
		}
		s.Endpoints = ensemble.Addresses()
		for _, m := range ensemble.members {
			s.members = append(s.members, m.Server)
		}
	case StoreKubernetes, StoreConsul, StoreS3, StoreDynamoDB:
		object, server, err := newObjectStore(cfg)
		if err != nil {
			return nil, err
		}
		s.object, s.Endpoints, s.members = object, []string{object.endpoint}, []*Server{server}
	default:
		return nil, fmt.Errorf("unknown store %q; use one of %q", s.Kind, StoreKinds())
	}
	for i := range s.members {
		s.Hosts = append(s.Hosts, fmt.Sprintf("%s%d", s.Kind, i+1))
	}
	return s, nil
}

// StoreOf returns a Store that consists of existing servers.
func StoreOf(kind string, endpoints []string, servers ...*Server) *Store {
	return &Store{group: group[*Server]{servers}, Kind: kind, Endpoints: endpoints}
}

// StartStore starts a store for a test and stops it at cleanup. If the server program is not
// installed, it skips the test, or fails it if CI=true.
func StartStore(tb TB, cfg StoreConfig) *Store {
	tb.Helper()
	switch cfg.Kind {
	case "", StoreEtcd:
		NeedEtcd(tb)
	case StoreZooKeeper:
		NeedZooKeeper(tb)
	default:
		if kind, known := objectStores[cfg.Kind]; known {
			Need(tb, kind.program, "make prove PART=object-stores")
		}
	}
	cfg.Dir = Dir(tb)
	s, err := NewStore(cfg)
	startFor(tb, "the store", s, err)
	return s
}

// Open creates a store client, which connects on first use.
func (s *Store) Open(ctx context.Context) (dcs.Store, error) {
	if s.Kind == StoreZooKeeper {
		return zk.Open(ctx, zk.Config{Servers: s.Endpoints, TLS: s.TLS, Username: s.Username, Password: s.Password})
	}
	if s.object != nil {
		return s.object.open(s.object.endpoint, "service/"+clusterName)
	}
	return etcd.Open(ctx, etcd.Config{Endpoints: s.Endpoints, TLS: s.TLS, Username: s.Username, Password: s.Password})
}

// Title returns the store's display name.
func (s *Store) Title() string {
	switch n := len(s.members); n {
	case 0:
		return "the embedded store"
	case 1:
		return s.members[0].cfg.Name
	default:
		return fmt.Sprintf("%s (%d members)", s.members[0].cfg.Name, n)
	}
}

// LogTail returns the last lines of each server's log.
func (s *Store) LogTail() string {
	var text strings.Builder
	for i, m := range s.members {
		fmt.Fprintf(&text, "%s %d:\n%s", m.cfg.Name, i+1, m.LogTail())
	}
	return text.String()
}

// Revive resumes or restarts every server that is suspended or stopped.
func (s *Store) Revive(ctx context.Context) error {
	_ = s.Resume() // fails for stopped servers, which Start handles
	return s.Start(ctx)
}
