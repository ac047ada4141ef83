package certs

import (
	"bytes"
	"cmp"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"fmt"
	"maps"
	"math/big"
	"slices"
)

// PostgreSQL leaves the verification of certificates to OpenSSL. OpenSSL applies the name constraints
// of a trusted CA, and does not verify that CA's own signature. A node can therefore exclude the
// subjects of the revoked certificates in its copy of the CA certificate, without having the CA key.
// This covers every rule in pg_hba.conf that asks for a certificate.

// maxExcludedNodes keeps the number of constraints below the limit at which OpenSSL rejects all
// certificates, which is 2^20 divided by the number of names in a certificate.
const maxExcludedNodes = 250

var oidNameConstraints = asn1.ObjectIdentifier{2, 5, 29, 30}

// RestrictCAs returns the content of a CA file with which OpenSSL rejects the revoked certificates.
// CAs that pghad has not created are unchanged.
func (r Revocations) RestrictCAs(trusted []byte) ([]byte, error) {
	if len(r.Before) == 0 {
		return trusted, nil
	}
	constraints, err := r.nameConstraints()
	if err != nil {
		return nil, fmt.Errorf("could not encode the revoked certificates: %w", err)
	}
	var restricted []byte
	for block, rest := pem.Decode(trusted); block != nil; block, rest = pem.Decode(rest) {
		if ca, err := x509.ParseCertificate(block.Bytes); err == nil && ca.IsCA && FromInit(ca) {
			if block.Bytes, err = withExtension(ca, constraints); err != nil {
				return nil, fmt.Errorf("could not add the revoked certificates to the CA %q: %w", ca.Subject.CommonName, err)
			}
		}
		restricted = append(restricted, pem.EncodeToMemory(block)...)
	}
	return restricted, nil
}

// WithIssuer appends the issuer from a CA file to a file with one node certificate, and returns any
// other file unchanged. OpenSSL would otherwise complete a server's chain from the result of
// RestrictCAs, and send clients a CA with an invalid signature.
func WithIssuer(certificate, trusted []byte) []byte {
	chain := Parse(certificate)
	if len(chain) != 1 || !FromInit(chain[0]) {
		return certificate
	}
	for _, ca := range Parse(trusted) {
		if bytes.Equal(chain[0].RawIssuer, ca.RawSubject) {
			return append(Encode(chain[0]), Encode(ca)...)
		}
	}
	return certificate
}

// excludedSubjects returns prefixes that match exactly the subjects of the revoked certificates.
func (r Revocations) excludedSubjects() (prefixes []pkix.RDNSequence) {
	newestFirst := func(a, b string) int { return cmp.Or(r.Before[b].Compare(r.Before[a]), cmp.Compare(a, b)) }
	nodes := slices.SortedFunc(maps.Keys(r.Before), newestFirst)
	lowest := timeFields(FirstIssue)
	for _, key := range nodes[:min(len(nodes), maxExcludedNodes)] {
		cluster, node := r.owner(key)
		for _, name := range []string{ServerName, WitnessName} { // Earlier releases put no time before the name.
			prefixes = append(prefixes, append(subjectPrefix(cluster, node), attribute(oidCommonName, name)))
		}
		limit := timeFields(r.Before[key])
		for i := range limit {
			for value := lowest[i]; value < limit[i]; value++ {
				prefixes = append(prefixes, subjectPrefix(cluster, node, append(slices.Clone(limit[:i]), value)...))
			}
		}
	}
	return prefixes
}

// nameConstraints encodes the extension of RFC 5280, section 4.2.1.10. Package x509 does not support
// constraints on subjects.
func (r Revocations) nameConstraints() (pkix.Extension, error) {
	type subtree struct {
		DirectoryName pkix.RDNSequence `asn1:"explicit,tag:4"`
	}
	var constraints struct {
		Excluded []subtree `asn1:"tag:1"`
	}
	for _, prefix := range r.excludedSubjects() {
		constraints.Excluded = append(constraints.Excluded, subtree{prefix})
	}
	value, err := asn1.Marshal(constraints)
	return pkix.Extension{Id: oidNameConstraints, Value: value}, err
}

// withExtension returns a certificate with one more extension, and with its old signature.
func withExtension(cert *x509.Certificate, extension pkix.Extension) ([]byte, error) {
	var parts struct {
		Signed struct {
			Version                                         int `asn1:"explicit,tag:0"`
			Serial                                          *big.Int
			Algorithm, Issuer, Validity, Subject, PublicKey asn1.RawValue
			Extensions                                      []pkix.Extension `asn1:"explicit,tag:3"`
		}
		Algorithm, Signature asn1.RawValue
	}
	if _, err := asn1.Unmarshal(cert.Raw, &parts); err != nil {
		return nil, err
	}
	// OpenSSL rejects a certificate that has an extension twice.
	isSame := func(e pkix.Extension) bool { return e.Id.Equal(extension.Id) }
	parts.Signed.Extensions = append(slices.DeleteFunc(parts.Signed.Extensions, isSame), extension)
	return asn1.Marshal(parts)
}
