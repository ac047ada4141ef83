package pgxha

import (
	"crypto/tls"
	"crypto/x509"
	"sync/atomic"

	"github.com/jackc/pgx/v5/pgconn"
)

// rootCertificates rereads the sslrootcert file of a connection string. pgx reads it only once, so
// the first failover after a replacement of the CA would leave the application without connections.
type rootCertificates struct {
	connString string
	initial    *x509.CertPool // nil if there is no such file
	latest     atomic.Pointer[x509.CertPool]
}

func newRootCertificates(connString string) *rootCertificates {
	r := &rootCertificates{connString: connString}
	r.reread()
	r.initial = r.latest.Load()
	return r
}

// reread reads the file. While the file is invalid, for example during a copy, the last valid
// certificates remain in use.
func (r *rootCertificates) reread() {
	cfg, err := pgconn.ParseConfig(r.connString)
	if err == nil && cfg.TLSConfig != nil {
		r.latest.Store(cfg.TLSConfig.RootCAs)
	}
}

// apply makes cfg trust the latest certificates, unless the application has chosen others than those
// of the file.
func (r *rootCertificates) apply(cfg *tls.Config) {
	if cfg != nil && r.initial != nil && r.initial.Equal(cfg.RootCAs) {
		cfg.RootCAs = r.latest.Load()
	}
}
