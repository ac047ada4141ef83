package setup

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/timectx"
)

const (
	probeTimeout  = 3 * time.Second
	probeInterval = 200 * time.Millisecond
	// rejoinTimeout limits the wait for a restarted etcd member to serve clients.
	rejoinTimeout = 20 * time.Second
)

// endpoint is the address of a server that requests client certificates.
type endpoint struct {
	address  string
	postgres bool // otherwise an embedded etcd member
}

func endpointsOf(cfg *config.Config, node Node, member bool) []endpoint {
	_, port := cfg.Postgres.Reached()
	found := []endpoint{{net.JoinHostPort(node.Address, strconv.Itoa(port)), true}}
	if member {
		found = append(found, endpoint{address: net.JoinHostPort(node.Address, peerPort)})
	}
	return found
}

// server holds the certificates that a running server has loaded.
type server struct {
	cert    *x509.Certificate
	trusted [][]byte // the subjects of the CAs that it accepts for client certificates
}

func (s server) trusts(ca *x509.Certificate) bool {
	return slices.ContainsFunc(s.trusted, func(subject []byte) bool { return bytes.Equal(subject, ca.RawSubject) })
}

// ownCertificate reports whether the server has kept a certificate that pghad does not rotate.
func (s server) ownCertificate() bool { return !certs.FromInit(s.cert) }

// probe performs a TLS handshake with a server and sends no data.
func (p Place) probe(ctx context.Context, at endpoint) (found server, err error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", at.address)
	if err != nil {
		return found, err
	}
	defer conn.Close() //nolint:errcheck // nothing was sent
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	if at.postgres {
		const sslRequest = "\x00\x00\x00\x08\x04\xd2\x16\x2f"
		if _, err := io.WriteString(conn, sslRequest); err != nil {
			return found, err
		}
		if _, err := io.ReadFull(conn, make([]byte, 1)); err != nil { // After a refusal, the handshake fails.
			return found, err
		}
	}
	session := tls.Client(conn, &tls.Config{
		MinVersion:         tls.VersionTLS12,
		InsecureSkipVerify: true, //nolint:gosec // the caller inspects the certificate, which may have expired
		GetClientCertificate: func(request *tls.CertificateRequestInfo) (*tls.Certificate, error) {
			found.trusted = request.AcceptableCAs
			own, err := tls.LoadX509KeyPair(p.path(certFile), p.path(keyFile))
			return &own, err
		},
	})
	if err := session.HandshakeContext(ctx); err != nil {
		return found, fmt.Errorf("TLS handshake with %s failed: %w", at.address, err)
	}
	found.cert = session.ConnectionState().PeerCertificates[0]
	_ = session.Close() // The result is complete.
	return found, nil
}

// awaitLoaded waits until the servers of the running local node use the certificates in the node's
// files. An embedded etcd member restarts to load a CA, so awaitLoaded also gives it time to rejoin
// before the caller continues with the next node.
func (p Place) awaitLoaded(ctx context.Context) error {
	cfg, err := config.Load(config.Options{File: p.File, Client: true})
	if err != nil {
		return err
	}
	host, _ := cfg.Postgres.Reached()
	var endpoints []endpoint
	if ca := cfg.Postgres.Parameters["ssl_ca_file"]; ca == p.path(caFile) || ca == "" && cfg.Postgres.Parameters["ssl_cert_file"] == p.path(certFile) {
		endpoints = endpointsOf(cfg, Node{cfg.Node, host}, false)
	}
	client, err := url.Parse(cfg.DCS.Embedded.Listen)
	member := err == nil && cfg.DCS.Type == config.StoreEmbedded
	if member {
		endpoints = append(endpoints, endpoint{address: net.JoinHostPort(client.Hostname(), peerPort)})
	}
	for _, at := range endpoints {
		if err := p.awaitEndpoint(ctx, at); err != nil {
			return err
		}
	}
	// The member of a surplus node has no data, and never serves clients.
	if _, err := os.Stat(filepath.Join(cfg.DCS.Embedded.DataDir, "member")); member && err == nil { // Without a majority, the member does not serve clients. That is not an error here.
		ctx, cancel := context.WithTimeout(ctx, rejoinTimeout)
		defer cancel()
		_ = p.awaitEndpoint(ctx, endpoint{address: client.Host})
	}
	return nil
}

func (p Place) awaitEndpoint(ctx context.Context, at endpoint) error {
	own, _, errOwn := p.read(certFile)
	trusted, _, errTrusted := p.read(caFile)
	cert, err := readCertificate(own)
	if err := errors.Join(errOwn, errTrusted, err); err != nil {
		return err
	}
	authorities := readCertificates(trusted)
	for {
		found, err := p.probe(ctx, at)
		switch {
		case at.postgres && errors.Is(err, syscall.ECONNREFUSED):
			return nil // PostgreSQL loads the files when it starts.
		case err != nil:
		case found.hasLoaded(cert, authorities):
			return nil
		default:
			err = fmt.Errorf("the server at %s still uses the previous certificates", at.address)
		}
		if timectx.Pause(ctx, probeInterval) != nil {
			return err
		}
	}
}

// hasLoaded reports whether a server uses the node's current certificate and CAs.
func (s server) hasLoaded(cert *x509.Certificate, authorities []*x509.Certificate) bool {
	if !s.cert.Equal(cert) && !s.ownCertificate() {
		return false
	}
	lacksOne := slices.ContainsFunc(authorities, func(ca *x509.Certificate) bool { return !s.trusts(ca) })
	return len(s.trusted) == len(authorities) && !lacksOne
}
