package conf

import (
	"cmp"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/pg"
)

// caParameter is the parameter for the CA file that the server uses to verify client certificates.
const caParameter = "ssl_ca_file"

// peerRule returns the connection type and authentication method of the pg_hba.conf rules for the
// other servers in the cluster.
func (cfg *Config) peerRule() (kind, method string) {
	kind = "host"
	method = "scram-sha-256"
	if cfg.RequireTLS {
		kind = "hostssl"
	}
	if cfg.clientCertificates() {
		method += " clientcert=verify-ca"
	}
	return kind, method
}

// clientCertificates reports whether other servers must present a client certificate.
func (cfg *Config) clientCertificates() bool { return cfg.RequireTLS && cfg.TLS.Cert != "" }

// caSetting returns the ssl_ca_file setting that the server needs to verify other servers' client
// certificates, unless the user has set it. The file argument is the user's configuration.
func (c *Files) caSetting(file string) []Setting {
	if !c.clientCertificates() || c.wanted(caParameter, file) != "" {
		return nil
	}
	return []Setting{{caParameter, c.TLS.RootCert}}
}

// CheckTLS checks that other servers that require TLS can connect to this server at address. It
// returns an error if TLS is disabled or if they would reject the certificate.
func (c *Files) CheckTLS(address string, now time.Time) error {
	if !c.RequireTLS {
		return nil
	}
	path, known, err := c.Certificate()
	if err != nil || !known {
		return err
	}
	if path == "" {
		return &pg.FaultError{
			Kind: pg.ErrParameter, Err: errors.New("ssl is off, but the servers in this cluster require TLS to connect to each other"),
			Remedy: "set ssl, ssl_cert_file and ssl_key_file in Config.Parameters",
		}
	}
	chain, err := readCertificates(path)
	if err == nil {
		err = c.verify(chain, address, now)
	}
	if err != nil {
		return &pg.FaultError{
			Kind: pg.ErrParameter, Path: path, Err: err,
			Remedy: "install a certificate for " + address + " at this path, or point ssl_cert_file in Config.Parameters to one",
		}
	}
	return nil
}

// Certificate returns the path of the server's certificate, or "" if ssl is off. known is false if
// that cannot be determined yet because postgresql.conf will be cloned from another server.
func (c *Files) Certificate() (path string, known bool, err error) {
	expanded, err := ReadExpanded(c.dataPath(MainFile))
	if err != nil {
		return "", false, err
	}
	auto, err := host.ReadIfExists(c.dataPath(AutoFile))
	if err != nil {
		return "", false, err
	}
	expanded.Text += auto
	on := c.wanted("ssl", expanded.Text)
	if on == "" && len(expanded.Files) == 0 {
		return "", false, nil
	}
	if on == "" || isOff(on) {
		return "", true, nil
	}
	path = cmp.Or(c.wanted("ssl_cert_file", expanded.Text), "server.crt")
	if !filepath.IsAbs(path) {
		path = c.dataPath(path)
	}
	return path, true, nil
}

// verify validates a certificate chain as another server would when it connects to address.
func (cfg *Config) verify(chain []*x509.Certificate, address string, now time.Time) error {
	leaf := chain[0]
	if now.After(leaf.NotAfter) || now.Before(leaf.NotBefore) {
		return fmt.Errorf("certificate is valid only from %s to %s", leaf.NotBefore.Format(time.RFC3339), leaf.NotAfter.Format(time.RFC3339))
	}
	if cfg.TLS.Mode == "verify-full" {
		if leaf.VerifyHostname(address) != nil {
			return fmt.Errorf("certificate is valid for %s, but other servers connect to this server at %s", namesOf(leaf), address)
		}
		// Up to version 14, libpq matches an IP address only against the DNS names and the common
		// name.
		named := slices.Contains(leaf.DNSNames, address) || len(leaf.DNSNames) == 0 && leaf.Subject.CommonName == address
		if cfg.Version < 150000 && net.ParseIP(address) != nil && !named {
			return fmt.Errorf("PostgreSQL %d does not support IP addresses in certificates, and %s is not the certificate's common name", cfg.Version/10000, address)
		}
	}
	if cfg.TLS.RootCert == "" {
		return nil
	}
	authorities, err := readCertificates(cfg.TLS.RootCert)
	if err != nil {
		return err
	}
	options := x509.VerifyOptions{Roots: x509.NewCertPool(), Intermediates: x509.NewCertPool(), CurrentTime: now}
	for _, authority := range authorities {
		options.Roots.AddCert(authority)
	}
	for _, other := range chain[1:] {
		options.Intermediates.AddCert(other)
	}
	if _, err := leaf.Verify(options); err != nil {
		return fmt.Errorf("certificate could not be verified against the CAs in %s: %w", cfg.TLS.RootCert, err)
	}
	return nil
}

// namesOf returns the host names and IP addresses of a certificate for display.
func namesOf(cert *x509.Certificate) string {
	names := slices.Clone(cert.DNSNames)
	for _, address := range cert.IPAddresses {
		names = append(names, address.String())
	}
	if len(names) == 0 {
		return "only the common name " + cert.Subject.CommonName
	}
	return strings.Join(names, ", ")
}

// readCertificates reads the certificates in a PEM file. It fails if there are none.
func readCertificates(path string) (found []*x509.Certificate, err error) {
	text, err := os.ReadFile(path) //nolint:gosec // the path comes from the user's configuration
	if err != nil {
		return nil, host.FileFault(path, err)
	}
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" {
			continue
		}
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		found = append(found, cert)
	}
	if len(found) == 0 {
		return nil, fmt.Errorf("%s contains no PEM certificate", path)
	}
	return found, nil
}
