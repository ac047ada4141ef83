package convert

import (
	"cmp"
	"crypto/x509"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/app/handover"
	"github.com/pghad/pghad/internal/certs"
)

// useNodeCertificate is the remedy that applies to every problem with the server's certificate.
const useNodeCertificate = "or use --replace-certificate"

// certificatesIn returns the certificates in a file, or none if it is missing or unreadable.
func (p *Plan) certificatesIn(path string) []*x509.Certificate {
	text, _ := os.ReadFile(p.inDataDir(path))
	return certs.Parse(text)
}

// inDataDir resolves a path in a setting, as PostgreSQL does.
func (p *Plan) inDataDir(path string) string {
	return handover.Resolve(p.Settings["data_directory"], path)
}

// planCertificate decides whether the server keeps its own certificate, and how the nodes verify it.
func (p *Plan) planCertificate() {
	// The existing revocation lists would reject every certificate from pghad's CA.
	for _, name := range []string{"ssl_crl_file", "ssl_crl_dir"} {
		if p.Settings[name] != "" {
			p.parameters[name] = ""
		}
	}
	if p.Settings["ssl_ca_file"] != "" {
		p.noticed.Addf("ssl_ca_file changes to pghad's CA, so clients must not present a certificate of their own.")
	} else {
		p.other.Addf("ssl_ca_file names pghad's CA, which verifies the certificates of the nodes.")
	}
	if !p.keepsCertificate() {
		p.noticed.Addf("The server offers TLS with a new certificate from pghad (ssl, ssl_cert_file, ssl_key_file). Clients that verify it need /etc/pghad/ca.crt.")
		return
	}

	file := p.Settings["ssl_cert_file"]
	chain := p.certificatesIn(file)
	if len(chain) == 0 {
		p.refusef("could not read the server's certificate %s; restore it, %s", file, useNodeCertificate)
		return
	}
	p.planVerification(file, chain)
	p.Existing.CertFile = file
	p.Existing.KeyFile = p.Settings["ssl_key_file"]
	leaf := chain[0]
	p.lacking.Addf("Only this host has the certificate for %s, which you continue to renew. The other nodes have certificates from pghad. "+
		"Clients that verify certificates need /etc/pghad/server-roots.crt, and the nodes' addresses instead of another name.",
		cmp.Or(strings.Join(leaf.DNSNames, ", "), leaf.Subject.CommonName))
}

// keepsCertificate reports whether the server continues to present its own certificate, which its
// clients may verify.
func (p *Plan) keepsCertificate() bool {
	if p.Settings["ssl"] != "on" || p.ReplaceCertificate {
		return false
	}
	// Nobody renews the certificate of a cluster that has ended.
	if slices.ContainsFunc(p.certificatesIn(p.Settings["ssl_cert_file"]), certs.FromInit) {
		return false
	}
	// Debian installs a self-signed placeholder. It is kept only if the operator names a CA.
	isPlaceholder := strings.Contains(p.Settings["ssl_cert_file"], "snakeoil")
	return !isPlaceholder || p.ServerCA != ""
}

// planVerification chooses the CAs that the other nodes trust for this server, and whether they also
// verify its address.
func (p *Plan) planVerification(file string, chain []*x509.Certificate) {
	issuers, public, err := p.findIssuers(file, chain)
	switch {
	case err != nil:
		p.refusef("could not verify the server's certificate %s: %w; name its CA with --server-ca, %s", file, err, useNodeCertificate)
	case p.namesOwnAddress(chain[0]):
		// The nodes verify both the issuer and the address.
	case public:
		// The issuer alone proves nothing, because anyone can get a certificate from such a CA, and
		// could then pose as a node.
		p.refusef("the server's certificate does not name %s, and its CA may be public; name a private CA with --server-ca, %s", p.Self.Address, useNodeCertificate)
	default:
		p.Cluster.Inherited.VerifyCA = true
		p.other.Addf("The server's certificate does not name %s, so the nodes and pghad dsn verify only the issuer (verify-ca).", p.Self.Address)
	}
	for _, issuer := range issuers {
		p.Existing.ServerCA += string(certs.Encode(issuer))
	}
}

// namesOwnAddress reports whether libpq accepts a certificate for this node's address.
func (p *Plan) namesOwnAddress(cert *x509.Certificate) bool {
	if cert.VerifyHostname(p.Self.Address) != nil {
		return false
	}
	// libpq 13 and 14 match an IP address only against the DNS names.
	return p.major() >= 15 || slices.Contains(cert.DNSNames, p.Self.Address)
}

// findIssuers returns the certificates that libpq needs to verify a chain. Without --server-ca, it
// searches the system's CAs, in which case public is true, and then the files near the certificate.
func (p *Plan) findIssuers(file string, chain []*x509.Certificate) (issuers []*x509.Certificate, public bool, _ error) {
	leaf := chain[0]
	intermediates := x509.NewCertPool()
	roots := x509.NewCertPool()
	for _, cert := range slices.Concat(p.candidateIssuers(file), chain[1:]) {
		intermediates.AddCert(cert)
		if isSelfIssued(cert) {
			roots.AddCert(cert)
		}
	}

	if p.ServerCA == "" {
		chains, err := leaf.Verify(x509.VerifyOptions{Intermediates: intermediates}) // with the system's CAs
		// A certificate that the system trusts by itself has no CA that could issue others.
		if err == nil && len(chains[0]) > 1 {
			return issuersOf(chains[0]), true, nil
		}
	}
	chains, err := leaf.Verify(x509.VerifyOptions{Intermediates: intermediates, Roots: roots})
	if err != nil {
		return nil, false, err
	}
	return issuersOf(chains[0]), false, nil
}

// candidateIssuers returns the certificates that may have issued the one in a file.
func (p *Plan) candidateIssuers(file string) (candidates []*x509.Certificate) {
	if p.ServerCA != "" {
		return certs.Parse([]byte(p.ServerCA))
	}
	files := filesWithSuffix(filepath.Dir(p.inDataDir(file)), ".crt", ".cer", ".pem")
	files = append(files, p.Settings["ssl_ca_file"], file)
	for _, name := range files {
		candidates = append(candidates, p.certificatesIn(name)...)
	}
	return candidates
}

func isSelfIssued(cert *x509.Certificate) bool { return slices.Equal(cert.RawSubject, cert.RawIssuer) }

// issuersOf returns a verified chain without its leaf. A self-signed leaf is its own issuer.
func issuersOf(chain []*x509.Certificate) []*x509.Certificate {
	if len(chain) == 1 {
		return chain
	}
	return chain[1:]
}

// filesWithSuffix returns the paths of the files in a directory that have one of the suffixes.
func filesWithSuffix(dir string, suffixes ...string) (paths []string) {
	entries, _ := os.ReadDir(dir) // The operator can name the CA if this search finds none.
	for _, entry := range entries {
		if slices.Contains(suffixes, filepath.Ext(entry.Name())) {
			paths = append(paths, filepath.Join(dir, entry.Name()))
		}
	}
	return paths
}
