package certs

import (
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"encoding/pem"
	"slices"
)

// A CA lists the CAs that it replaces in the organizational units of its subject, and so does every
// certificate that it issues. A host that has missed the replacement cannot verify such a
// certificate, but can tell it from that of an unrelated cluster with the same name.

// Predecessors returns the organizational units for a CA that replaces the given one.
func Predecessors(replaced *x509.Certificate) []string {
	return append(slices.Clone(replaced.Subject.OrganizationalUnit), fingerprint(replaced))
}

// IssuedBySuccessor reports whether the issuer of a certificate claims to replace one of the CAs in
// a PEM bundle. The claim is not authenticated.
func IssuedBySuccessor(cert *x509.Certificate, bundle []byte) bool {
	for block, rest := pem.Decode(bundle); block != nil; block, rest = pem.Decode(rest) {
		ca, err := x509.ParseCertificate(block.Bytes)
		if err == nil && slices.Contains(cert.Issuer.OrganizationalUnit, fingerprint(ca)) {
			return true
		}
	}
	return false
}

func fingerprint(ca *x509.Certificate) string {
	sum := sha256.Sum256(ca.Raw)
	return hex.EncodeToString(sum[:16])
}
