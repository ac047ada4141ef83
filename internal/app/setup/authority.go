package setup

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"time"
)

// These are the certificate lifetimes. They are meant to outlast the hardware, because an expired
// certificate stops the cluster, and only the nodes of one cluster trust the CA.
const (
	authorityYears = 20
	nodeYears      = 10
)

// superuser is the common name in node certificates. PostgreSQL's cert authentication uses it as
// the role name, so an administrator on one node can connect to the primary on another.
const superuser = "postgres"

// authority is the CA that signs the certificates of a cluster's nodes.
type authority struct {
	cert *x509.Certificate
	key  crypto.Signer
}

func newAuthority(cluster string, now time.Time) (authority, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return authority{}, fmt.Errorf("could not generate the CA key: %w", err)
	}
	template := &x509.Certificate{
		Subject:  pkix.Name{Organization: []string{"pghad"}, CommonName: "cluster " + cluster},
		NotAfter: now.AddDate(authorityYears, 0, 0), IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
	}
	cert, err := sign(template, template, key.Public(), key, now)
	return authority{cert, key}, err
}

// readAuthority loads a CA from its PEM certificate and key.
func readAuthority(certificate, key []byte) (authority, error) {
	cert, err := readCertificate(certificate)
	if err != nil {
		return authority{}, err
	}
	block, _ := pem.Decode(key)
	if block == nil {
		return authority{}, errors.New("the CA key is not in PEM format")
	}
	parsed, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	if err != nil {
		return authority{}, fmt.Errorf("invalid CA key: %w", err)
	}
	signer, ok := parsed.(crypto.Signer)
	if public, is := cert.PublicKey.(interface{ Equal(crypto.PublicKey) bool }); !ok || !is || !public.Equal(signer.Public()) {
		return authority{}, errors.New("the CA key does not match the CA certificate")
	}
	return authority{cert, signer}, nil
}

// issue creates a new key and a certificate for a node, valid for both server and client
// authentication.
func (a authority) issue(cluster string, node Node, now time.Time) (certificate, key []byte, err error) {
	own, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, fmt.Errorf("could not generate the key of node %s: %w", node.Name, err)
	}
	template := &x509.Certificate{
		Subject: pkix.Name{Organization: []string{cluster}, OrganizationalUnit: []string{node.Name}, CommonName: superuser},
		// libpq 13 and 14 match IP addresses against the DNS names.
		DNSNames: []string{node.Address, "localhost"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1), net.IPv6loopback},
		NotAfter: now.AddDate(nodeYears, 0, 0), KeyUsage: x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	if ip := net.ParseIP(node.Address); ip != nil {
		template.IPAddresses = append(template.IPAddresses, ip)
	}
	cert, err := sign(template, a.cert, own.Public(), a.key, now)
	if err != nil {
		return nil, nil, err
	}
	if key, err = encodeKey(own); err != nil {
		return nil, nil, err
	}
	return encodeCertificate(cert), key, nil
}

func sign(template, parent *x509.Certificate, public crypto.PublicKey, signer crypto.Signer, now time.Time) (*x509.Certificate, error) {
	template.NotBefore = now.Add(-time.Hour) // Allow for clock skew.
	if parent != template && template.NotAfter.After(parent.NotAfter) {
		template.NotAfter = parent.NotAfter
	}
	der, err := x509.CreateCertificate(rand.Reader, template, parent, public, signer)
	if err != nil {
		return nil, fmt.Errorf("could not sign the certificate: %w", err)
	}
	return x509.ParseCertificate(der)
}

func encodeCertificate(cert *x509.Certificate) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Raw})
}

func encodeKey(key crypto.Signer) ([]byte, error) {
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, fmt.Errorf("could not encode the private key: %w", err)
	}
	return pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), nil
}

func readCertificate(text []byte) (*x509.Certificate, error) {
	block, _ := pem.Decode(text)
	if block == nil || block.Type != "CERTIFICATE" {
		return nil, errors.New("no PEM certificate found")
	}
	return x509.ParseCertificate(block.Bytes)
}
