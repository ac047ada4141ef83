package convert

import (
	"cmp"
	"crypto/x509"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/certs"
)

// certificatesIn skips a file that is missing or unreadable.
func (p *Plan) certificatesIn(path string) []*x509.Certificate {
	text, _ := os.ReadFile(p.inDataDir(path))
	return certs.Parse(text)
}

func (p *Plan) inDataDir(path string) string {
	if filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(p.Settings["data_directory"], path)
}

// planCertificate decides whether the server keeps its own certificate, and how the nodes verify it.
func (p *Plan) planCertificate() {
	for _, name := range []string{"ssl_crl_file", "ssl_crl_dir"} { // They would reject every certificate from pghad's CA.
		if p.Settings[name] != "" {
			p.parameters[name] = ""
		}
	}
	if p.Settings["ssl_ca_file"] != "" {
		p.changef("ssl_ca_file changes to pghad's CA, so clients must not present a certificate of their own.")
	}
	file := p.Settings["ssl_cert_file"]
	if p.Settings["ssl"] != "on" || p.ReplaceCertificate || strings.Contains(file, "snakeoil") && p.ServerCA == "" { // Debian's placeholder
		p.changef("The server offers TLS with a certificate from pghad. Clients that verify it need /etc/pghad/ca.crt.")
		return
	}
	const alternative = "or use --replace-certificate"
	chain := p.certificatesIn(file)
	if len(chain) == 0 {
		p.refusef("could not read the server's certificate %s; restore it, %s", file, alternative)
		return
	}
	leaf := chain[0]
	issuers, public, err := p.findIssuers(file, chain)
	// libpq 13 and 14 match an IP address only against the names.
	named := leaf.VerifyHostname(p.Self.Address) == nil && (p.number("server_version_num") >= 150000 || slices.Contains(leaf.DNSNames, p.Self.Address))
	switch {
	case err != nil:
		p.refusef("could not verify the server's certificate %s: %w; name its CA with --server-ca, %s", file, err, alternative)
	case public && !named: // Anyone can get a certificate from such a CA, and could pose as a node.
		p.refusef("the server's certificate does not name %s, and its CA may be public; name a private CA with --server-ca, %s", p.Self.Address, alternative)
	case !named:
		p.Cluster.Inherited.VerifyCA = true
		p.notef("The server's certificate does not name %s, so the nodes and pghad dsn verify only the issuer (verify-ca).", p.Self.Address)
	}
	for _, issuer := range issuers {
		p.Existing.ServerCA += string(certs.Encode(issuer))
	}
	p.Existing.CertFile = file
	p.Existing.KeyFile = p.Settings["ssl_key_file"]
	p.notef("This server keeps its certificate for %s, which you continue to renew. The other nodes have certificates from pghad. "+
		"After a failover, clients that verify certificates need /etc/pghad/server-roots.crt, and the nodes' addresses instead of another name.",
		cmp.Or(strings.Join(leaf.DNSNames, ", "), leaf.Subject.CommonName))
}

// findIssuers returns the certificates that libpq needs to verify a chain. Without --server-ca, it
// searches the system's CAs, in which case public is true, and then the files near the certificate.
func (p *Plan) findIssuers(file string, chain []*x509.Certificate) (issuers []*x509.Certificate, public bool, _ error) {
	candidates := certs.Parse([]byte(p.ServerCA))
	if p.ServerCA == "" {
		files := filesWithSuffix(filepath.Dir(p.inDataDir(file)), ".crt", ".cer", ".pem")
		for _, name := range append(files, p.Settings["ssl_ca_file"], file) {
			candidates = append(candidates, p.certificatesIn(name)...)
		}
	}
	roots := x509.NewCertPool()
	options := x509.VerifyOptions{Intermediates: x509.NewCertPool()}
	for _, cert := range append(candidates, chain[1:]...) {
		options.Intermediates.AddCert(cert)
		if slices.Equal(cert.RawSubject, cert.RawIssuer) {
			roots.AddCert(cert)
		}
	}
	chains, err := chain[0].Verify(options)
	public = err == nil && len(chains[0]) > 1 && p.ServerCA == ""
	if !public {
		options.Roots = roots
		if chains, err = chain[0].Verify(options); err != nil {
			return nil, false, err
		}
	}
	return chains[0][min(1, len(chains[0])-1):], public, nil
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
