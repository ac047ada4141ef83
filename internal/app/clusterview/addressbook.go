package clusterview

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"time"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/embedded"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/stored"
)

// addressFile is the file in the state directory that lists the PostgreSQL servers of the cluster,
// so that pghad dsn and pghad psql work while the store is unavailable.
const addressFile = "servers.json"

// savedAddresses is the content of addressFile.
type savedAddresses struct {
	Cluster string            `json:"cluster"`   // includes the namespace
	URLs    map[string]string `json:"conn_urls"` // by node name; "" if the address is unknown
}

// AddressBook keeps the result of SavedAddresses up to date.
type AddressBook struct {
	cfg   *config.Config
	saved map[string]string
}

// NewAddressBook returns the AddressBook of the local node.
func NewAddressBook(cfg *config.Config) *AddressBook { return &AddressBook{cfg: cfg} }

// Update saves the addresses in the records if they have changed.
func (b *AddressBook) Update(records stored.Cluster) error {
	urls := map[string]string{}
	for _, node := range clusterstate.Nodes(records) {
		if clusterstate.IsWitness(records, node) {
			continue
		}
		published, _ := records.Member(node)
		urls[node] = cmp.Or(published.ConnURL, records.Status.Value.Nodes[node].ConnURL, b.saved[node])
	}
	if len(urls) == 0 || maps.Equal(urls, b.saved) {
		return nil
	}
	content := stored.Encode(savedAddresses{Cluster: b.cfg.Namespace + "/" + b.cfg.Cluster, URLs: urls})
	if err := durable.WriteFile(filepath.Join(b.cfg.Postgres.StateDir, addressFile), content); err != nil {
		return err
	}
	b.saved = urls
	return nil
}

// SavedAddresses returns the connection URLs of the cluster's nodes by name, as the local agent
// last saw them. It returns nil if they are not available.
func SavedAddresses(cfg *config.Config) map[string]string {
	if cfg.Postgres.StateDir == "" {
		return nil
	}
	var saved savedAddresses
	data, err := os.ReadFile(filepath.Join(cfg.Postgres.StateDir, addressFile))
	if err != nil || json.Unmarshal(data, &saved) != nil || saved.Cluster != cfg.Namespace+"/"+cfg.Cluster {
		return nil
	}
	return saved.URLs
}

// DatabaseServerResponds reports whether PostgreSQL or an etcd member accepts connections on
// another node. It uses the saved addresses, because a surplus node is not among the store's
// members.
func DatabaseServerResponds(ctx context.Context, cfg *config.Config) bool {
	own, err := url.Parse(cfg.DCS.Embedded.Members[cfg.Node])
	if err != nil {
		return false // already validated
	}
	for node, running := range embedded.Probe(ctx, cfg) {
		if running && node != cfg.Node {
			return true
		}
	}
	dialer := net.Dialer{Timeout: time.Second}
	for node, address := range SavedAddresses(cfg) {
		server, err := url.Parse(address)
		if err != nil || server.Host == "" || node == cfg.Node {
			continue
		}
		for _, port := range []string{server.Port(), own.Port()} {
			at := net.JoinHostPort(server.Hostname(), port)
			conn, err := dialer.DialContext(ctx, "tcp", at)
			if err != nil {
				continue
			}
			if err := conn.Close(); err == nil && at != own.Host {
				return true
			}
		}
	}
	return false
}
