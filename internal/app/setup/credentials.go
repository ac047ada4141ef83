package setup

import (
	"bytes"
	"crypto"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"time"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/osuser"
)

// Credentials holds the secrets that the operator supplies to init. The others are generated. Its JSON
// is part of the digest of the arguments.
type Credentials struct {
	CACert              string `json:"ca_cert,omitempty"`
	CAKey               string `json:"ca_key,omitempty"`
	ReplicationPassword string `json:"replication_password,omitempty"`
	APIPassword         string `json:"api_password,omitempty"`
	DatabasePassword    string `json:"database_password,omitempty"`
}

// ReadCredentials returns the contents of the files that the fields of paths name.
func ReadCredentials(paths Credentials) (Credentials, error) {
	var failures []error
	read := func(path string, readText func(string) (string, error)) string {
		if path == "" {
			return ""
		}
		text, err := readText(path)
		if err == nil && text == "" {
			err = errors.New(path + " is empty")
		}
		failures = append(failures, err)
		return text
	}
	readPassword := func(path string) (string, error) {
		secret, err := osuser.Access(path, config.ReadSecretFile)
		return secret.Reveal(), err
	}
	contents := Credentials{
		CACert:              read(paths.CACert, readFile),
		CAKey:               read(paths.CAKey, readFile),
		ReplicationPassword: read(paths.ReplicationPassword, readPassword),
		APIPassword:         read(paths.APIPassword, readPassword),
		DatabasePassword:    read(paths.DatabasePassword, readPassword),
	}
	return contents, errors.Join(failures...)
}

// endorse signs the cluster's CA with the operator's. It returns the certificates that a node presents
// after its own, so that a client that trusts the operator's CA accepts the node.
//
// The nodes trust only the cluster's CA. The operator's may issue the name of the superuser to anyone,
// and, if it is that of a lost cluster, has issued the certificates of hosts that are no longer members.
func (a authority) endorse(chain, key string, now time.Time) (string, error) {
	pair, err := tls.X509KeyPair([]byte(chain), []byte(key))
	if err != nil {
		return "", fmt.Errorf("could not use --ca-cert and --ca-key: %w", err)
	}
	parent := pair.Leaf
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{
		RawSubject:            a.Cert.RawSubject,
		SubjectKeyId:          a.Cert.SubjectKeyId,
		NotBefore:             a.Cert.NotBefore,
		NotAfter:              parent.NotAfter,
		IsCA:                  true,
		BasicConstraintsValid: true,
		MaxPathLenZero:        true,
		KeyUsage:              x509.KeyUsageCertSign,
		// The nodes must not be able to log in to other servers that trust the operator's CA.
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}, parent, a.Key.Public(), pair.PrivateKey)
	if err != nil {
		return "", fmt.Errorf("could not sign with --ca-key: %w", err)
	}
	signed, err := x509.ParseCertificate(der)
	if err != nil {
		return "", fmt.Errorf("could not sign with --ca-key: %w", err)
	}
	switch {
	case !parent.IsCA || signed.CheckSignatureFrom(parent) != nil:
		return "", errors.New("the first certificate in --ca-cert is not that of a CA")
	case parent.MaxPathLenZero:
		return "", errors.New("the CA in --ca-cert may not sign other CAs, because its path length is 0; use the CA above it")
	case now.After(parent.NotAfter):
		return "", errors.New("the CA in --ca-cert has expired")
	}
	presented := certs.Encode(signed)
	for _, cert := range readCertificates(chain) {
		if isRoot := bytes.Equal(cert.RawIssuer, cert.RawSubject); !isRoot {
			presented = append(presented, certs.Encode(cert)...)
		}
	}
	return string(presented), nil
}

// endorsedBy returns the CA with a result of endorse, unless that is for a former CA.
func (a authority) endorsedBy(endorsement string) authority {
	signed, err := readCertificate(endorsement)
	own, canCompare := a.Cert.PublicKey.(interface{ Equal(crypto.PublicKey) bool })
	if err == nil && canCompare && own.Equal(signed.PublicKey) {
		a.endorsement = endorsement
	}
	return a
}
