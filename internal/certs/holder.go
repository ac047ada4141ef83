package certs

import (
	"crypto/x509"
	"encoding/pem"
	"slices"
	"strings"
)

// These are the common names in the certificates from pghad init. PostgreSQL's cert authentication
// uses the common name as the role name.
const (
	// ServerName lets an administrator on one database server connect to the primary on another.
	ServerName = "postgres"
	// WitnessName is a role that may only use physical replication.
	WitnessName = "pghad_witness"
)

// Organization identifies the CAs that pghad has created.
const Organization = "pghad"

// SerialPrefix starts the serial number in the subject of a CA that gives witnesses WitnessName.
// Earlier CAs gave them ServerName.
const SerialPrefix = "2-"

// Parse returns the valid certificates in a PEM file.
func Parse(text []byte) (found []*x509.Certificate) {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if cert, err := x509.ParseCertificate(block.Bytes); err == nil {
			found = append(found, cert)
		}
	}
	return found
}

// FromInit reports whether the issuer of a certificate is a CA that pghad has created.
func FromInit(cert *x509.Certificate) bool {
	return slices.Contains(cert.Issuer.Organization, Organization)
}

// CertificateRenewal is the advice for a node certificate from pghad init.
const CertificateRenewal = "run pghad rotate certificates --ssh on the CA host"

// RenewalHint returns the advice for a certificate that has expired or expires soon.
func RenewalHint(cert *x509.Certificate) string {
	const manual = "/usr/share/doc/pghad/docs/credentials.md"
	switch {
	case !FromInit(cert):
		return "replace it"
	case cert.IsCA:
		return `run pghad rotate ca, and continue with "Replacing the CA" in ` + manual
	}
	return CertificateRenewal
}

// PredatesWitnessName reports whether a CA may have given a witness a superuser's certificate.
func PredatesWitnessName(ca *x509.Certificate) bool {
	return FromInit(ca) && !strings.HasPrefix(ca.Subject.SerialNumber, SerialPrefix)
}
