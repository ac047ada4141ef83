package setup

import (
	"crypto"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"net"
	"time"

	"github.com/pghad/pghad/internal/certs"
)

// These are the certificate lifetimes. They are meant to outlast the hardware, because an expired
// certificate stops the cluster, and only the nodes of one cluster trust the CA.
const (
	authorityYears = 20
	nodeYears      = 10
)

// clockSkew is how long before its creation a certificate becomes valid.
const clockSkew = time.Hour

// authority is the CA that signs the certificates of a cluster's nodes.
type authority struct {
	certs.Pair
	endorsement string // see endorse; usually empty
}

// authorityName returns the common name of a cluster's CA. It must not change; see createdByInit.
func authorityName(cluster string) string { return "cluster " + cluster }

// isAuthorityOf reports whether init or rotate ca has created a CA for the named cluster.
func isAuthorityOf(cert *x509.Certificate, cluster string) bool {
	return certs.FromInit(cert) && cert.Subject.CommonName == authorityName(cluster)
}

// newAuthority creates a CA. For the predecessors, see certs.Predecessors.
func newAuthority(cluster string, now time.Time, predecessors ...string) (authority, error) {
	pair, err := certs.Pair{}.Issue(&x509.Certificate{
		// The subject is unique, because a TLS server identifies the CAs that it trusts by subject.
		Subject: pkix.Name{
			Organization:       []string{certs.Organization},
			OrganizationalUnit: predecessors,
			CommonName:         authorityName(cluster),
			SerialNumber:       certs.SerialPrefix + rand.Text(),
		},
		NotBefore: now.Add(-clockSkew), NotAfter: now.AddDate(authorityYears, 0, 0),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
	})
	return authority{Pair: pair}, err
}

// errKeyMismatch indicates that the CA was replaced on another host.
var errKeyMismatch = errors.New("the CA key does not match the first certificate in ca.crt")

// readAuthority returns the current CA, which is the first one in the trusted certificates. The
// keys argument has more than one key while the CA is being replaced.
func readAuthority(trusted, keys string) (authority, error) {
	cert, err := readCertificate(trusted)
	if err != nil {
		return authority{}, err
	}
	public, _ := cert.PublicKey.(interface{ Equal(crypto.PublicKey) bool })
	for block, rest := pem.Decode([]byte(keys)); block != nil && public != nil; block, rest = pem.Decode(rest) {
		parsed, _ := x509.ParsePKCS8PrivateKey(block.Bytes) // An invalid key does not match.
		if signer, ok := parsed.(crypto.Signer); ok && public.Equal(signer.Public()) {
			return authority{Cert: cert, Key: signer}, nil
		}
	}
	return authority{}, errKeyMismatch
}

// issue creates a new key and a certificate for a node, valid for both server and client
// authentication. The certificate succeeds the revoked ones.
func (a authority) issue(cluster *Cluster, node Node, revoked certs.Revocations, now time.Time) (certificate, key string, err error) {
	if now.After(a.Cert.NotAfter) {
		return "", "", errors.New("the CA has expired; replace it with pghad rotate ca")
	}
	template := &x509.Certificate{
		// libpq 13 and 14 match IP addresses against the DNS names.
		DNSNames: []string{node.Address, "localhost"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1), net.IPv6loopback},
		NotBefore: now.Add(-clockSkew), NotAfter: now.AddDate(nodeYears, 0, 0), KeyUsage: x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	role := certs.ServerName
	if cluster.IsWitness(node.Name) {
		role = certs.WitnessName
	}
	identity := certs.Identity{Cluster: cluster.Name, Node: node.Name, Issued: revoked.NextIssue(node.Name, now)}
	if err := identity.Label(template, role); err != nil {
		return "", "", err
	}
	if ip := net.ParseIP(node.Address); ip != nil {
		template.IPAddresses = append(template.IPAddresses, ip)
	}
	if template.NotAfter.After(a.Cert.NotAfter) {
		template.NotAfter = a.Cert.NotAfter
	}
	pair, err := a.Issue(template)
	if err != nil {
		return "", "", err
	}
	certificate, key, err = encode(pair)
	return certificate + a.endorsement, key, err
}

func encode(pair certs.Pair) (certificate, key string, err error) {
	c, k, err := pair.PEM()
	return string(c), string(k), err
}

// readCertificates returns the valid certificates in a PEM file.
func readCertificates(text string) []*x509.Certificate { return certs.Parse([]byte(text)) }

// readCertificate returns the first certificate in a PEM file.
func readCertificate(text string) (*x509.Certificate, error) {
	found := readCertificates(text)
	if len(found) == 0 {
		return nil, errors.New("no PEM certificate found")
	}
	return found[0], nil
}

// splitAuthorities divides the trusted certificates into those that remain after a CA replacement
// and those that it replaces. The other site's CAs, and those that the user has added, remain.
func splitAuthorities(trusted string) (remaining, replaced string) {
	var kept, dropped []byte
	all := readCertificates(trusted)
	for i, cert := range all {
		if i > 0 && certs.FromInit(cert) && cert.Subject.CommonName == all[0].Subject.CommonName {
			dropped = append(dropped, certs.Encode(cert)...)
		} else {
			kept = append(kept, certs.Encode(cert)...)
		}
	}
	return string(kept), string(dropped)
}
