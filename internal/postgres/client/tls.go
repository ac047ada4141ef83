package client

import (
	"strings"

	"github.com/pghad/pghad/internal/pgquote"
)

// TLS holds the libpq TLS options for a connection to another server.
type TLS struct {
	Mode      string // sslmode
	RootCert  string // sslrootcert, "" for libpq's default
	Cert, Key string // sslcert and sslkey, "" for libpq's defaults
}

// String returns the options as part of a connection string.
func (t TLS) String() string {
	items := []string{"sslmode=" + t.Mode}
	for _, item := range []struct{ keyword, value string }{{"sslrootcert", t.RootCert}, {"sslcert", t.Cert}, {"sslkey", t.Key}} {
		if item.value != "" {
			items = append(items, item.keyword+"="+pgquote.Conninfo(item.value))
		}
	}
	return strings.Join(items, " ")
}
