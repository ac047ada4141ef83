package testbed

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"path/filepath"

	"github.com/jackc/pgx/v5/pgconn"
)

// withTLS changes a node's settings to require TLS for replication. All servers share one
// certificate that covers all their addresses.
func (c *Cluster) withTLS(settings map[string]any) error {
	if c.servers == nil {
		var addresses []netip.Addr
		for _, other := range c.nodes {
			if other.host != nil {
				addresses = append(addresses, other.host.Addr)
			}
		}
		dir := filepath.Join(c.cfg.Dir, "servers")
		if err := c.account.MakeDir(dir); err != nil {
			return err
		}
		files, err := NewCertificate(dir, addresses...)
		if err != nil {
			return err
		}
		if err := errors.Join(c.account.Own(files.CA), c.account.Own(files.Cert), c.account.Own(files.Key)); err != nil {
			return err
		}
		c.servers = &files
	}
	postgres := section(settings, "postgres")
	parameters := map[string]string{"ssl": "on", "ssl_cert_file": c.servers.Cert, "ssl_key_file": c.servers.Key}
	maps.Copy(parameters, c.cfg.Parameters)
	postgres["parameters"] = parameters
	maps.Copy(section(postgres, "replication"), map[string]any{
		"sslmode": "verify-full", "sslrootcert": c.servers.CA, "sslcert": c.servers.Cert, "sslkey": c.servers.Key,
	})
	return nil
}

// DialReplication opens a replication connection to a node with the replication password, with or
// without TLS. It does not present a client certificate.
func (c *Cluster) DialReplication(ctx context.Context, name string, encrypted bool) error {
	node, err := c.node(name)
	if err != nil {
		return err
	}
	mode := map[bool]string{true: "require", false: "disable"}[encrypted]
	config, err := pgconn.ParseConfig(fmt.Sprintf("host=%s port=%d sslmode=%s", node.host.Address(), node.port, mode))
	if err != nil {
		return err
	}
	config.User, config.Password, config.Database = replicationRole, c.replication, "postgres"
	config.Fallbacks, config.RuntimeParams = nil, map[string]string{"replication": "true"}
	conn, err := pgconn.ConnectConfig(ctx, config)
	if err != nil {
		return err
	}
	return conn.Close(ctx)
}
