package setup

import (
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/stored"
)

// CertificateInUse describes the node's certificate from pghad init, or returns nil if it has none. If
// the configuration names several, it describes the oldest.
func CertificateInUse(cfg *config.Config) *record.NodeCertificate {
	var oldest *record.NodeCertificate
	for _, path := range []string{cfg.Postgres.Replication.SSLCert, cfg.API.TLS.CertFile, cfg.DCS.TLS.CertFile} {
		text, _ := os.ReadFile(path) //nolint:gosec // The code that loads the file reports an error.
		cert, err := readCertificate(string(text))
		if err != nil {
			continue
		}
		id, isNode := certs.IdentityOf(cert)
		if isNode && id.Cluster == cfg.Cluster && (oldest == nil || id.Issued.Before(oldest.Issued)) {
			oldest = &record.NodeCertificate{Node: id.Node, Issued: id.Issued}
		}
	}
	if oldest != nil {
		oldest.CAKey = HasCAKey(cfg)
	}
	return oldest
}

// AuthorityDir returns the directory in which the node would have the CA key.
func AuthorityDir(cfg *config.Config) string {
	return filepath.Join(filepath.Dir(cfg.Postgres.Replication.SSLCert), filepath.Dir(authorityKey))
}

// HasCAKey reports whether this host seems to have the key of the current CA. Only root can read the
// key, so HasCAKey checks the directory. One that is older than the CA is left over from a former CA.
func HasCAKey(cfg *config.Config) bool {
	dir := AuthorityDir(cfg)
	info, err := os.Stat(dir)
	if err != nil || !info.IsDir() {
		return false
	}
	trusted, _ := os.ReadFile(filepath.Join(filepath.Dir(dir), caFile)) // Without the file, there is no CA.
	ca, err := readCertificate(string(trusted))
	if err != nil {
		return false
	}
	const timestampError = 2 * time.Second // File systems round the time, or use a coarse clock.
	created := ca.NotBefore.Add(clockSkew)
	return !info.ModTime().Before(created.Add(-timestampError))
}

// dropRemoved moves the nodes that an operator has removed to c.Former, so that a rotation gives them no
// new credentials.
func (c *Cluster) dropRemoved(now stored.Cluster) {
	removed := now.Removed()
	var remaining []Node
	for _, node := range c.Nodes {
		if slices.Contains(removed, node.Name) {
			c.Former = append(c.Former, node)
			c.Store.Members = slices.DeleteFunc(c.Store.Members, func(name string) bool { return name == node.Name })
		} else {
			remaining = append(remaining, node)
		}
	}
	c.Nodes = remaining
}
