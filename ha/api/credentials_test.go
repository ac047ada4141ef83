package api_test

import (
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/test/testlog"
)

func TestMutualTLS(t *testing.T) {
	t.Parallel()
	ours, theirs := testbed.NewAuthority(t, "ours"), testbed.NewAuthority(t, "theirs")
	good := open(t, newNode(t, ours, ours).mutual())
	elsewhere := func(c *x509.Certificate) { c.IPAddresses = []net.IP{net.IPv4(10, 0, 0, 1)} }
	serverOnly := func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth} }
	clientOnly := func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth} }

	tests := []struct {
		name           string
		client, server *api.Credentials
		asked          string // the client's error, if any
		served         string // the server's log message, if the server rejects the client
	}{
		{"same CA", open(t, newNode(t, ours, ours).mutual()), good, "", ""},
		{"client of another authority", open(t, newNode(t, theirs, ours).mutual()), good, "", "x509: certificate signed by unknown authority"},
		{"client with an expired certificate", open(t, newNode(t, ours, ours, expired).mutual()), good, "", "x509: certificate has expired or is not yet valid"},
		{"client with a certificate for servers", open(t, newNode(t, ours, ours, serverOnly).mutual()), good, "", "x509: certificate specifies an incompatible key usage"},
		{"server of another authority", good, open(t, newNode(t, theirs, ours).mutual()), "x509: certificate signed by unknown authority", ""},
		{"server with an expired certificate", good, open(t, newNode(t, ours, ours, expired).mutual()), "x509: certificate has expired or is not yet valid", ""},
		{"server for another host", good, open(t, newNode(t, ours, ours, elsewhere).mutual()), "x509: certificate is valid for 10.0.0.1, not 127.0.0.1", ""},
		{"server with a certificate for clients", good, open(t, newNode(t, ours, ours, clientOnly).mutual()), "x509: certificate specifies an incompatible key usage", ""},
		{"client that trusts the system's authorities", nil, good, "x509: certificate signed by unknown authority", ""},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			logs := newTestLog()
			peer := serve(t, alwaysPromise, tt.server, logs.logger())
			promise, err := newClient(t, tt.client).AskPromise(within(t, testTimeout), peer, promiseRequest())
			switch {
			case tt.asked != "":
				require.ErrorContains(t, err, "could not request a promise from b: "+peer.APIURL+": no response: tls: failed to verify certificate: "+tt.asked)
			case tt.served != "":
				// The client also gets a TLS alert, but may lose it when the connection closes.
				require.ErrorContains(t, err, "could not request a promise from b: "+peer.APIURL+": no response: ")
				logs.await(t, "tls: failed to verify certificate: "+tt.served)
			default:
				require.NoError(t, err)
				require.True(t, promise.Given)
			}
		})
	}
}

// TestClientWithoutCertificate verifies that a client without a certificate is rejected if one is
// required.
func TestClientWithoutCertificate(t *testing.T) {
	t.Parallel()
	ours := testbed.NewAuthority(t, "ours")
	logs := newTestLog()
	peer := serve(t, alwaysPromise, open(t, newNode(t, ours, ours).mutual()), logs.logger())
	roots := x509.NewCertPool()
	roots.AddCert(ours.Cert)
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12}}
	defer transport.CloseIdleConnections()
	response, err := (&http.Client{Transport: transport}).Post(peer.APIURL+"/peer/promise", "application/json", strings.NewReader(goodBody))
	if err == nil {
		require.NoError(t, response.Body.Close())
	}
	require.Error(t, err)
	logs.await(t, "tls: client didn't provide a certificate")
}

// TestOldTLS verifies that versions before TLS 1.2 are rejected.
func TestOldTLS(t *testing.T) {
	t.Parallel()
	ours := testbed.NewAuthority(t, "ours")
	cfg := newNode(t, ours, ours).CredentialsConfig
	cfg.Username, cfg.Password = "pghad", "x"
	peer := serve(t, alwaysPromise, open(t, cfg), nil)
	dial := func(newest uint16) error {
		conn, err := tls.Dial("tcp", strings.TrimPrefix(peer.APIURL, "https://"),
			&tls.Config{InsecureSkipVerify: true, MinVersion: tls.VersionTLS10, MaxVersion: newest})
		if err == nil {
			require.NoError(t, conn.Close())
		}
		return err
	}
	require.ErrorContains(t, dial(tls.VersionTLS11), "protocol version not supported")
	require.NoError(t, dial(tls.VersionTLS12))
	require.NoError(t, dial(tls.VersionTLS13))
}

// TestNoPlaintextFallback verifies that a node with a certificate neither sends nor accepts plain
// HTTP.
func TestNoPlaintextFallback(t *testing.T) {
	t.Parallel()
	ours := testbed.NewAuthority(t, "ours")
	secure := open(t, newNode(t, ours, ours).mutual())
	plain := serve(t, alwaysPromise, nil, nil)
	_, err := newClient(t, secure).AskPromise(within(t, testTimeout), plain, promiseRequest())
	require.EqualError(t, err, "could not request a promise from b: "+plain.APIURL+" does not use TLS, but this node does; configure certificates on all nodes")

	encrypted := serve(t, alwaysPromise, secure, nil)
	_, err = newClient(t, nil).AskPromise(within(t, testTimeout), ha.Peer{Name: "b", APIURL: "http" + encrypted.APIURL[len("https"):]}, promiseRequest())
	require.ErrorContains(t, err, "unexpected response: status 400")
}

// TestPasswordOverTLS verifies password authentication over TLS without client certificates.
func TestPasswordOverTLS(t *testing.T) {
	t.Parallel()
	ours := testbed.NewAuthority(t, "ours")
	with := func(password string) *api.Credentials {
		cfg := newNode(t, ours, ours).CredentialsConfig
		if password != "" {
			cfg.Username, cfg.Password = "pghad", password
		}
		return open(t, cfg)
	}
	peer := serve(t, alwaysPromise, with("right"), nil)
	_, err := newClient(t, with("right")).AskPromise(within(t, testTimeout), peer, promiseRequest())
	require.NoError(t, err)
	for password, want := range map[string]string{
		"wrong": `unexpected response: status 401: "invalid user name or password"`,
		"":      `unexpected response: status 401: "user name and password are required"`,
	} {
		_, err := newClient(t, with(password)).AskPromise(within(t, testTimeout), peer, promiseRequest())
		require.EqualError(t, err, "could not request a promise from b: "+peer.APIURL+": "+want)
	}
}

// TestPasswordRotates verifies that client and server pick up a new password without a restart.
func TestPasswordRotates(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	with := func(name string) (*api.Credentials, string) {
		file := filepath.Join(dir, name)
		write(t, file, []byte("first\n"))
		return open(t, api.CredentialsConfig{Username: "pghad", PasswordFile: file}), file
	}
	a, fileA := with("a")
	b, fileB := with("b")
	peer, client := serve(t, alwaysPromise, b, nil), newClient(t, a)
	_, err := client.AskPromise(within(t, testTimeout), peer, promiseRequest())
	require.NoError(t, err)

	write(t, fileB, []byte("second"))
	require.NoError(t, b.Refresh())
	_, err = client.AskPromise(within(t, testTimeout), peer, promiseRequest())
	require.ErrorContains(t, err, "status 401")
	write(t, fileA, []byte("second\r\n"))
	require.NoError(t, a.Refresh())
	_, err = client.AskPromise(within(t, testTimeout), peer, promiseRequest())
	require.NoError(t, err)

	for _, broken := range []string{"", "\n", "two\nlines"} {
		write(t, fileB, []byte(broken))
		require.EqualError(t, b.Refresh(), "credentials: PasswordFile: "+fileB+" must contain exactly one line with the password")
		_, err = client.AskPromise(within(t, testTimeout), peer, promiseRequest())
		require.NoError(t, err, "the previous password must stay in use")
	}
}

// TestPasswordsOverlap verifies that nodes stay connected while they change their passwords one at
// a time, and that the previous password is rejected after the overlap.
func TestPasswordsOverlap(t *testing.T) {
	t.Parallel()
	wait := clock.NewMock()
	with := func(password string) api.CredentialsConfig {
		return api.CredentialsConfig{Username: "pghad", Password: password, Overlap: time.Minute, Clock: wait}
	}
	a, b := open(t, with("one")), open(t, with("one"))
	peerA, peerB := serve(t, alwaysPromise, a, nil), serve(t, alwaysPromise, b, nil)
	refused := func() string { // returns what a logs when it rejects the first password
		logs := newTestLog()
		h := newHandler(t, api.HandlerConfig{Promiser: member(alwaysPromise), Credentials: a, Clock: wait, Logger: logs.logger()})
		r := request(http.MethodPost, "/peer/promise", goodBody)
		r.SetBasicAuth("pghad", "one")
		require.Equal(t, http.StatusUnauthorized, do(h, r).Code)
		return logs.lines()[0]
	}
	asked := func(by *api.Credentials, peer ha.Peer) error {
		_, err := newClient(t, by).AskPromise(within(t, testTimeout), peer, promiseRequest())
		return err
	}
	require.NoError(t, a.Replace(with("two")))
	require.NoError(t, asked(a, peerB))
	require.NoError(t, asked(b, peerA))
	restarted := open(t, with("two"))
	require.ErrorContains(t, asked(restarted, peerB), "401")
	require.NoError(t, b.Replace(with("two")))
	require.NoError(t, asked(a, serve(t, alwaysPromise, restarted, nil)), "the restarted node knows only the new password")
	require.NoError(t, asked(a, peerB))
	require.NoError(t, asked(b, peerA))
	former := open(t, with("one"))
	require.NoError(t, asked(former, peerA))
	wait.Add(time.Minute)
	require.ErrorContains(t, asked(former, peerA), "401")
	require.NoError(t, asked(b, peerA))
	require.NoError(t, asked(a, peerB))
	require.Empty(t, refused(), "a client that is expected to retry must not be logged")
	wait.Add(time.Minute)
	require.Contains(t, refused(), "invalid user name or password")
}

// TestCertificatesRotate verifies that certificates and CAs can be replaced without a restart while
// connections are open.
func TestCertificatesRotate(t *testing.T) {
	t.Parallel()
	first, second := testbed.NewAuthority(t, "first"), testbed.NewAuthority(t, "second")
	nodeA, nodeB := newNode(t, first, first), newNode(t, first, first)
	a, b := open(t, nodeA.mutual()), open(t, nodeB.mutual())
	peer, client := serve(t, alwaysPromise, b, nil), newClient(t, a)
	asks := func() error {
		_, err := client.AskPromise(within(t, testTimeout), peer, promiseRequest())
		return err
	}
	require.NoError(t, asks())

	// The server switches to another CA, which invalidates the existing connection.
	write(t, nodeB.CAFile, certs.Encode(second.Cert))
	require.NoError(t, b.Refresh())
	require.ErrorContains(t, asks(), `unexpected response: status 403: "invalid client certificate: x509: certificate signed by unknown authority`)

	// The client gets a certificate from that CA.
	nodeA.certify(t, second)
	require.NoError(t, a.Refresh())
	require.NoError(t, asks())

	// The server gets one too, but the client does not trust that CA yet. The existing connection
	// keeps working.
	nodeB.certify(t, second)
	require.NoError(t, b.Refresh())
	require.NoError(t, asks())
	client.Close()
	require.ErrorContains(t, asks(), "no response: tls: failed to verify certificate: x509: certificate signed by unknown authority")
	write(t, nodeA.CAFile, append(append([]byte{}, certs.Encode(first.Cert)...), certs.Encode(second.Cert)...))
	require.NoError(t, a.Refresh())
	require.NoError(t, asks())

	// A new certificate is not used until its key has been written.
	cert, key := first.Sign(t, "late")
	write(t, nodeA.CertFile, cert)
	require.ErrorContains(t, a.Refresh(), "credentials: CertFile: "+nodeA.CertFile+" and "+nodeA.KeyFile+": tls: private key does not match public key")
	require.NoError(t, asks())
	write(t, nodeA.KeyFile, key)
	require.NoError(t, a.Refresh())
	require.ErrorContains(t, asks(), "no response: ", "the client must use the new certificate, which the server no longer trusts")
}

// TestCertificateExpiresDuringConnection verifies that an open connection is rejected once its
// client certificate has expired.
func TestCertificateExpiresDuringConnection(t *testing.T) {
	t.Parallel()
	mock := clock.NewMock()
	mock.Set(time.Now())
	ours := testbed.NewAuthority(t, "ours")
	server := newNode(t, ours, ours).mutual()
	server.Clock = mock
	logs := newTestLog()
	server.Logger = logs.logger()
	credentials := open(t, server)
	peer := serve(t, alwaysPromise, credentials, nil)
	client := newClient(t, open(t, newNode(t, ours, ours).mutual()))
	_, err := client.AskPromise(within(t, testTimeout), peer, promiseRequest())
	require.NoError(t, err)
	mock.Add(60 * 24 * time.Hour)
	_, err = client.AskPromise(within(t, testTimeout), peer, promiseRequest())
	require.ErrorContains(t, err, `unexpected response: status 403: "invalid client certificate: x509: certificate has expired`)
	require.NoError(t, credentials.Refresh())
	logs.await(t, "the certificate in "+server.CertFile+" expired at ")
}

// TestCredentialsFollowTheirFiles verifies that changed files are reloaded automatically.
func TestCredentialsFollowTheirFiles(t *testing.T) {
	t.Parallel()
	logs := newTestLog()
	file := filepath.Join(t.TempDir(), "password")
	write(t, file, []byte("first"))
	credentials := open(t, api.CredentialsConfig{
		Username: "pghad", PasswordFile: file, LookEvery: time.Millisecond, Logger: logs.logger(),
	})
	peer := serve(t, alwaysPromise, credentials, nil)
	old := newClient(t, open(t, api.CredentialsConfig{Username: "pghad", Password: "first"}))
	_, err := old.AskPromise(within(t, testTimeout), peer, promiseRequest())
	require.NoError(t, err)

	require.NoError(t, os.Remove(file))
	logs.await(t, "keeping the previous credentials: PasswordFile: open "+file+": no such file or directory")
	_, err = old.AskPromise(within(t, testTimeout), peer, promiseRequest())
	require.NoError(t, err)

	// Replace the file atomically.
	write(t, file+".new", []byte("second"))
	require.NoError(t, os.Rename(file+".new", file))
	logs.await(t, "reloaded changed API credentials")
	_, err = old.AskPromise(within(t, testTimeout), peer, promiseRequest())
	require.ErrorContains(t, err, "status 401")
	require.Len(t, logs.lines(), 2, "each change must be logged once")
	require.NotContains(t, logs.lines(), "second")
}

func TestCredentialsWarn(t *testing.T) {
	t.Parallel()
	ours, theirs := testbed.NewAuthority(t, "ours"), testbed.NewAuthority(t, "theirs")
	ends := func(in time.Duration) func(*x509.Certificate) {
		return func(c *x509.Certificate) { c.NotAfter = time.Now().Add(in) }
	}
	serverOnly := func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth} }
	tests := []struct {
		name   string
		node   node
		mutual bool
		want   string // "" if nothing is logged
	}{
		{"good", newNode(t, ours, ours), true, ""},
		{"expired", newNode(t, ours, ours, ends(-time.Hour)), true, "the certificate in CERT expired at "},
		{"expires soon", newNode(t, ours, ours, ends(10*time.Minute)), true, "the certificate in CERT expires at "},
		{"another authority", newNode(t, theirs, ours), true, "nodes with the same CAs would reject the certificate in CERT: x509: certificate signed by unknown authority"},
		{"another host", newNode(t, ours, ours, func(c *x509.Certificate) { c.IPAddresses = nil; c.DNSNames = []string{"b"} }), true, "nodes with the same CAs would reject the certificate in CERT: x509: "},
		{"server-only certificate", newNode(t, ours, ours, serverOnly), true, "would reject the certificate in CERT: x509: certificate specifies an incompatible key usage"},
		{"server-only certificate without mutual TLS", newNode(t, ours, ours, serverOnly), false, ""},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			logs := newTestLog()
			cfg := tt.node.CredentialsConfig
			cfg.RequireClientCertificates, cfg.Host, cfg.Logger = tt.mutual, "127.0.0.1", logs.logger()
			open(t, cfg)
			got := logs.lines()
			require.Len(t, got, 1)
			if tt.want == "" {
				require.Empty(t, got[0])
				return
			}
			require.Contains(t, got[0], `level=WARN msg="problem with API credentials" problem=`)
			require.Contains(t, got[0], strings.Replace(tt.want, "CERT", cfg.CertFile, 1))
		})
	}
}

func TestOpenCredentialsRefuses(t *testing.T) {
	t.Parallel()
	ours := testbed.NewAuthority(t, "ours")
	n := newNode(t, ours, ours)
	junk := filepath.Join(n.dir, "junk")
	write(t, junk, []byte("junk"))
	long := filepath.Join(n.dir, "long")
	write(t, long, make([]byte, 1<<20+1))
	tests := []struct {
		name  string
		cfg   api.CredentialsConfig
		field string // the expected FileError.Field
		want  string
	}{
		{"certificate without key", api.CredentialsConfig{CertFile: n.CertFile}, "", "CertFile and KeyFile must be set together"},
		{"CA without certificate", api.CredentialsConfig{CAFile: n.CAFile}, "", "CAFile requires CertFile"},
		{"client certificates without CA", api.CredentialsConfig{CertFile: n.CertFile, KeyFile: n.KeyFile, RequireClientCertificates: true}, "", "RequireClientCertificates requires CAFile to verify the certificates"},
		{"user alone", api.CredentialsConfig{Username: "pghad"}, "", "a password and Username must be set together"},
		{"password alone", api.CredentialsConfig{Password: "x"}, "", "a password and Username must be set together"},
		{"two passwords", api.CredentialsConfig{Username: "pghad", Password: "x", PasswordFile: junk}, "", "only one of Password and PasswordFile may be set"},
		{"colon", api.CredentialsConfig{Username: "a:b", Password: "x"}, "", "invalid Username: HTTP basic authentication does not allow a colon"},
		{"no file", api.CredentialsConfig{Username: "pghad", PasswordFile: "/nowhere"}, "PasswordFile", "PasswordFile: open /nowhere: no such file or directory"},
		{"long file", api.CredentialsConfig{Username: "pghad", PasswordFile: long}, "PasswordFile", "PasswordFile: " + long + " is larger than 1048576 bytes"},
		{"directory", api.CredentialsConfig{Username: "pghad", PasswordFile: n.dir}, "PasswordFile", "PasswordFile: read " + n.dir + ": is a directory"},
		{"no key", api.CredentialsConfig{CertFile: n.CertFile, KeyFile: "/nowhere"}, "KeyFile", "KeyFile: open /nowhere: no such file or directory"},
		{"junk", api.CredentialsConfig{CertFile: junk, KeyFile: n.KeyFile}, "CertFile", "CertFile: " + junk + " and " + n.KeyFile + ": tls: failed to find any PEM data in certificate input"},
		{"invalid CA file", api.CredentialsConfig{CertFile: n.CertFile, KeyFile: n.KeyFile, CAFile: junk}, "CAFile", "CAFile: " + junk + " contains no PEM certificate"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			_, err := api.OpenCredentials(tt.cfg)
			require.EqualError(t, err, "credentials: "+tt.want)
			var file *api.FileError
			if tt.field != "" {
				require.ErrorAs(t, err, &file)
				require.Equal(t, tt.field, file.Field)
			}
		})
	}
}

func TestNoCredentials(t *testing.T) {
	t.Parallel()
	var none *api.Credentials
	require.False(t, none.Encrypted())
	require.False(t, none.Protected())
	require.Nil(t, none.ServerTLS())
	require.NoError(t, none.Refresh())
	none.Close()
	require.Equal(t, "http://[::1]:8008", api.URL("[::1]:8008", none.Encrypted()))
}

// TestReplace verifies that client and server can replace their credentials without a restart, and
// that invalid credentials change nothing.
func TestReplace(t *testing.T) {
	t.Parallel()
	server := open(t, api.CredentialsConfig{Username: "pghad", Password: "one"})
	client := open(t, api.CredentialsConfig{Username: "pghad", Password: "one"})
	peer := serve(t, alwaysPromise, server, nil)
	asking := newClient(t, client)
	answered := func() error {
		_, err := asking.AskPromise(within(t, testTimeout), peer, promiseRequest())
		return err
	}
	require.NoError(t, answered())
	require.NoError(t, server.Replace(api.CredentialsConfig{Username: "other", Password: "two"}))
	require.ErrorContains(t, answered(), "401")

	file := filepath.Join(t.TempDir(), "password")
	require.Error(t, client.Replace(api.CredentialsConfig{Username: "other", PasswordFile: file}), "the file does not exist")
	require.ErrorIs(t, client.Replace(api.CredentialsConfig{CertFile: file, KeyFile: file}), api.ErrEncryption)
	require.Error(t, client.Replace(api.CredentialsConfig{Username: "a:b", Password: "two"}))
	require.ErrorContains(t, answered(), "401", "a failed Replace must not change the credentials")

	write(t, file, []byte("two\n"))
	require.NoError(t, client.Replace(api.CredentialsConfig{Username: "other", PasswordFile: file}))
	require.NoError(t, answered())
	require.True(t, client.Protected())
	require.NoError(t, client.Replace(api.CredentialsConfig{}))
	require.False(t, client.Protected())
}

// TestAllow verifies that a client outside the allowlist is denied despite a valid password, and
// that the list can change without a restart.
func TestAllow(t *testing.T) {
	t.Parallel()
	for _, allow := range []struct {
		networks string
		admitted bool
	}{
		{"", true},
		{"127.0.0.1/32", true},
		{"10.0.0.0/8 127.0.0.0/24", true},
		{"10.0.0.0/8 127.0.0.2/32 ::1/128", false},
	} {
		cfg := api.CredentialsConfig{Username: "pghad", Password: "one"}
		for network := range strings.FieldsSeq(allow.networks) {
			cfg.Allow = append(cfg.Allow, netip.MustParsePrefix(network))
		}
		log := &testlog.Buffer{}
		server := open(t, api.CredentialsConfig{Username: "pghad", Password: "one"})
		require.NoError(t, server.Replace(cfg))
		peer := serve(t, alwaysPromise, server, slog.New(slog.NewTextHandler(log, nil)))
		asking := newClient(t, open(t, api.CredentialsConfig{Username: "pghad", Password: "one"}))
		_, err := asking.AskPromise(within(t, testTimeout), peer, promiseRequest())
		if allow.admitted {
			require.NoError(t, err, allow.networks)
			continue
		}
		require.ErrorContains(t, err, "403", allow.networks)
		require.ErrorContains(t, err, "allowlist")
		require.Contains(t, log.String(), "from=127.0.0.1:")
	}
}
