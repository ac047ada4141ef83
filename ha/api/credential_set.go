package api

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/input"
)

// maxFile is the maximum size of a certificate, key or password file, in bytes.
const maxFile = 1 << 20

// credentialSet is an immutable snapshot of the credential files.
type credentialSet struct {
	cfg         CredentialsConfig // the configuration that named the files
	files       files
	certificate *tls.Certificate // nil without TLS
	authorities *x509.CertPool   // nil means the system's CAs
	password    string
	server      *tls.Config // nil without TLS

	former string    // the previous password
	until  time.Time // when the previous password expires
}

// inheritPassword keeps the previous password valid for CredentialsConfig.Overlap after a password
// change.
func (m *credentialSet) inheritPassword(before *credentialSet, now time.Time) {
	switch {
	case m.cfg.Username != before.cfg.Username || m.cfg.Overlap <= 0:
	case m.password != before.password:
		m.former = before.password
		m.until = now.Add(m.cfg.Overlap)
	default:
		m.former = before.former
		m.until = before.until
	}
}

// accepts reports whether password is the current password, or the previous one before it expires.
func (m *credentialSet) accepts(password string, now time.Time) bool {
	return secureEqual(password, m.password) || now.Before(m.until) && secureEqual(password, m.former)
}

// mayRetry reports whether a client that sent this password will probably retry with the current
// password. A node that changed its password later than this node keeps trying the previous
// password first, for up to one more CredentialsConfig.Overlap period.
func (m *credentialSet) mayRetry(password string, now time.Time) bool {
	return !m.until.IsZero() && now.Before(m.until.Add(m.cfg.Overlap)) && secureEqual(password, m.former)
}

// files holds the contents of the credential files. Files that are not configured are nil.
type files struct{ cert, key, ca, password []byte }

func (f files) equal(o files) bool {
	return bytes.Equal(f.cert, o.cert) &&
		bytes.Equal(f.key, o.key) &&
		bytes.Equal(f.ca, o.ca) &&
		bytes.Equal(f.password, o.password)
}

// read loads and parses the credential files.
func (c *Credentials) read(cfg CredentialsConfig) (*credentialSet, error) {
	m := &credentialSet{cfg: cfg, password: cfg.Password}
	for _, f := range []struct {
		field, path string
		data        *[]byte
	}{
		{"CertFile", cfg.CertFile, &m.files.cert},
		{"KeyFile", cfg.KeyFile, &m.files.key},
		{"CAFile", cfg.CAFile, &m.files.ca},
		{"PasswordFile", cfg.PasswordFile, &m.files.password},
	} {
		data, err := readFile(f.path)
		if err != nil {
			return nil, &FileError{Field: f.field, Err: err}
		}
		*f.data = data
	}
	if cfg.PasswordFile != "" {
		m.password = strings.TrimRight(input.Text(m.files.password), "\r\n")
		if m.password == "" || strings.ContainsAny(m.password, "\r\n\x00") {
			return nil, &FileError{"PasswordFile", fmt.Errorf("%s must contain exactly one line with the password", cfg.PasswordFile)}
		}
	}
	if cfg.CAFile != "" {
		var err error
		if m.authorities, err = certs.ParsePool(cfg.CAFile, m.files.ca); err != nil {
			return nil, &FileError{"CAFile", err}
		}
	}
	if cfg.CertFile != "" {
		certificate, err := tls.X509KeyPair(m.files.cert, m.files.key)
		if err != nil {
			return nil, &FileError{"CertFile", fmt.Errorf("%s and %s: %w", cfg.CertFile, cfg.KeyFile, err)}
		}
		m.certificate = &certificate
		m.server = c.serverTLS(cfg, &certificate, m.authorities)
	}
	return m, nil
}

// serverTLS returns the TLS configuration for new server connections.
func (c *Credentials) serverTLS(cfg CredentialsConfig, certificate *tls.Certificate, authorities *x509.CertPool) *tls.Config {
	security := &tls.Config{
		MinVersion:   tls.VersionTLS12,
		NextProtos:   []string{"http/1.1"},
		Certificates: []tls.Certificate{*certificate},
		Time:         c.clock.Now,
		// A resumed session would keep using the certificates from before a change.
		SessionTicketsDisabled: true,
	}
	if cfg.Revoked != nil {
		security.ClientAuth = tls.RequestClientCert
		security.ClientCAs = authorities // A browser without a certificate from these CAs does not prompt for one.
	}
	if cfg.RequireClientCertificates {
		security.ClientAuth = tls.RequireAndVerifyClientCert
		security.ClientCAs = authorities
	}
	return security
}

// readFile reads a file of at most maxFile bytes. It returns nil if path is "".
func readFile(path string) ([]byte, error) {
	if path == "" {
		return nil, nil
	}
	file, err := os.Open(path) //nolint:gosec // the path comes from the operator
	if err != nil {
		return nil, err
	}
	defer file.Close() //nolint:errcheck // read-only
	data, err := io.ReadAll(io.LimitReader(file, maxFile+1))
	switch {
	case err != nil:
		return nil, err
	case len(data) > maxFile:
		return nil, fmt.Errorf("%s is larger than %d bytes", path, maxFile)
	}
	return data, nil
}
