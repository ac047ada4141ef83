package processes_test

import (
	"context"
	"crypto"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/test/nodecert"
	"github.com/pghad/pghad/internal/test/prove"
)

// TestRevocation renews, replaces and removes the nodes of a cluster from `pghad init`, and tries each
// former certificate on every port, together with the shared passwords.
func TestRevocation(t *testing.T) {
	prove.Only(t, "faults")
	t.Parallel()
	s := newSite(t, "127.78.41")
	s.Start(initNodes...)
	s.awaitHealthy("n1")

	t.Log("a renewal revokes the predecessor, and does not interrupt replication")
	const senders = "SELECT string_agg(pid::text, ',' ORDER BY pid) FROM pg_stat_replication WHERE state = 'streaming'"
	before := s.sql(senders)
	first := s.certificateOf("n2")
	s.Must("n1", "rotate", "certificates")
	s.awaitAccess(first, true, 1, 2, 3) // The successor is not in use yet.
	for _, node := range []string{"n3", "n2", "n1"} {
		s.Join(node, node)
	}
	s.awaitAccess(first, false, 1, 2, 3)
	s.awaitHealthy("n1")
	require.Equal(t, before, s.sql(senders))

	t.Log("a node that was down learns of a revocation from the store")
	second := s.certificateOf("n2")
	s.awaitAccess(second, true, 1, 2, 3)
	s.shutDown("n3")
	s.Must("n1", "bundle", "n2")
	s.Join("n2", "n2")
	s.awaitAccess(second, false, 1)
	s.Start("n3")
	s.awaitAccess(second, false, 3)
	s.awaitHealthy("n1")

	t.Log("a replacement revokes the certificate of the former host")
	replaced := s.certificateOf("n3")
	s.Kill("n3")
	require.NoError(t, os.RemoveAll(filepath.Join(s.Dir, "n3")))
	s.Must("n1", "bundle", "n3")
	s.Join("n3", "n3")
	s.Start("n3")
	s.awaitAccess(replaced, false, 1, 2, 3)
	s.awaitHealthy("n1")

	t.Log("a removal revokes all certificates of the node, and terminates its sessions")
	removed := s.certificateOf("n3")
	s.Must("n1", "bundle", "n3")
	require.NoError(t, os.Rename(filepath.Join(s.Dir, "n3.bundle"), filepath.Join(s.Dir, "unused")))
	session, err := s.connect(removed, 1, "user=postgres")
	require.NoError(t, err)
	defer session.Close(context.Background()) //nolint:errcheck // the server has closed it
	s.shutDown("n3")
	s.repeat("n2", "remove", "n3", "--yes")
	s.awaitAccess(removed, false, 1, 2)
	s.awaitAccess(s.earlierCertificate("n3"), false, 1, 2)
	require.Eventually(t, func() bool { return session.Ping(t.Context()) != nil }, waitTimeout, pollInterval)
	s.Must("n3", "join", "unused")
	s.awaitAccess(s.certificateOf("n3"), false, 1, 2)
	_, err = s.Run("n3", "list")
	require.ErrorContains(t, err, certs.ErrRevoked.Error())

	t.Log("the node returns with a new bundle")
	s.Must("n1", "bundle", "n3")
	s.Join("n3", "n3")
	s.Start("n3")
	s.awaitAccess(s.certificateOf("n3"), true, 1, 2, 3)
	s.awaitHealthy("n3")

	t.Log("the other nodes know where the CA key is")
	s.Must("n1", "switchover", "--to", "n2", "--yes")
	s.awaitHealthy("n2")
	s.shutDown("n1")
	_, err = s.Run("n2", "remove", "n1", "--yes")
	require.ErrorContains(t, err, "--abandon-ca-key")
	require.NoError(t, os.Rename(s.credential("n1", "authority"), s.credential("n3", "authority")))
	s.repeat("n2", "remove", "n1", "--yes")
}

func (s site) credential(host, name string) string { return filepath.Join(s.Dir, host, "pghad", name) }

func (s site) password(name string) string {
	text, err := os.ReadFile(s.credential("n2", name))
	require.NoError(s.t, err)
	return strings.TrimSpace(string(text))
}

func (s site) loadPair(cert, key string) certs.Pair {
	pair, err := tls.LoadX509KeyPair(cert, key)
	require.NoError(s.t, err)
	return certs.Pair{Cert: pair.Leaf, Key: pair.PrivateKey.(crypto.Signer)} //nolint:errcheck // an ECDSA key
}

// certificateOf returns a copy of a host's current certificate.
func (s site) certificateOf(host string) nodecert.Node {
	return nodecert.Node{Pair: s.loadPair(s.credential(host, "node.crt"), s.credential(host, "node.key"))}
}

// earlierCertificate returns a certificate that an earlier release could have issued to a node.
func (s site) earlierCertificate(node string) nodecert.Node {
	ca := nodecert.CA{Pair: s.loadPair(s.credential("n1", "ca.crt"), s.credential("n1", "authority/ca.key"))}
	return ca.Issue(s.t, node, time.Time{})
}

func (s site) connect(n nodecert.Node, host int, options string) (*pgconn.PgConn, error) {
	config, err := pgconn.ParseConfig(fmt.Sprintf("host=%s.%d dbname=postgres sslmode=require connect_timeout=10 %s", s.Subnet, host, options))
	require.NoError(s.t, err)
	config.TLSConfig = n.TLS()
	return pgconn.ConnectConfig(s.t.Context(), config)
}

// awaitAccess waits until the hosts with the given numbers accept, or reject, a certificate on all ports.
func (s site) awaitAccess(n nodecert.Node, accepted bool, hosts ...int) {
	s.t.Helper()
	for _, host := range hosts {
		s.until(fmt.Sprintf("access to n%d to be %t", host, accepted), func() error {
			return errors.Join(
				s.checkLogin(n, accepted, host, "user=postgres"),
				s.checkLogin(n, accepted, host, "user=replicator replication=true password="+s.password("replication-password")),
				s.checkRequest(n, accepted, host, "2379/version"),
				s.checkRequest(n, accepted, host, "2380/members"),
				s.checkRequest(n, accepted, host, "8008/why"),
			)
		})
	}
}

func (s site) checkLogin(n nodecert.Node, accepted bool, host int, options string) error {
	conn, err := s.connect(n, host, options)
	switch {
	case err == nil && !accepted:
		return errors.Join(fmt.Errorf("PostgreSQL accepts %s", options), conn.Close(s.t.Context()))
	case err == nil:
		return conn.Close(s.t.Context())
	case !accepted && strings.Contains(err.Error(), "remote error: tls:"): // The type of an alert is not exported.
		return nil
	}
	return err
}

func (s site) checkRequest(n nodecert.Node, accepted bool, host int, portAndPath string) error {
	request, err := http.NewRequestWithContext(s.t.Context(), http.MethodGet, fmt.Sprintf("https://%s.%d:%s", s.Subnet, host, portAndPath), nil)
	require.NoError(s.t, err)
	request.SetBasicAuth("pghad", s.password("api-password"))
	client := http.Client{Transport: &http.Transport{TLSClientConfig: n.TLS(), DisableKeepAlives: true}, Timeout: 10 * time.Second}
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close() //nolint:errcheck // only the status matters
	isRefusal := response.StatusCode == http.StatusUnauthorized || response.StatusCode == http.StatusForbidden
	if accepted && response.StatusCode == http.StatusOK || !accepted && isRefusal {
		return nil
	}
	return fmt.Errorf("%s: %s", request.URL, response.Status)
}
