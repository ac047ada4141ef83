package preflight

import (
	"context"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/warn"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

const (
	// certificateNotice is how long before a certificate expires the agent starts to warn.
	// Short-lived certificates are renewed late, so the period is limited to a fifth of the
	// certificate's lifetime.
	certificateNotice = 14 * 24 * time.Hour
)

// certificateFile is a PEM file that the configuration refers to.
type certificateFile struct {
	key  string // the configuration key
	path string
	all  bool // a CA bundle, in which one valid certificate is enough
}

// certificatesOf returns the certificate files whose expiry would disconnect this node. The server
// argument is the path of PostgreSQL's server certificate, or empty.
func certificatesOf(cfg *config.Config, server string) []certificateFile {
	named := []certificateFile{
		{key: "dcs.tls.cert_file", path: cfg.DCS.TLS.CertFile},
		{key: "dcs.tls.ca_file", path: cfg.DCS.TLS.CAFile, all: true},
		{key: "api.tls.cert_file", path: cfg.API.TLS.CertFile},
		{key: "api.tls.ca_file", path: cfg.API.TLS.CAFile, all: true},
		{key: "postgres.parameters.ssl_cert_file", path: server},
		{key: "postgres.replication.sslcert", path: cfg.Postgres.Replication.SSLCert},
		{key: "postgres.replication.sslrootcert", path: cfg.Postgres.Replication.SSLRootCert, all: true},
	}
	return slices.DeleteFunc(named, func(c certificateFile) bool { return c.path == "" })
}

// serverCertificate returns the path of PostgreSQL's server certificate, or an empty string.
func serverCertificate(cfg *config.Config, at localnode.Address, binDir string, logger *slog.Logger) string {
	if cfg.Witness.Enabled {
		return localnode.WitnessConfig(cfg, at, logger).ServerCert
	}
	path, err := pgctl.CertificateFile(localnode.ControllerConfig(cfg, at, binDir, logger))
	if err != nil {
		return "" // The controller validates these files before it starts the server.
	}
	return path
}

// validity returns the validity period of the file's first certificate or, for a CA bundle, of the
// certificate that expires last. Unreadable files are skipped; the code that loads them reports the
// error.
func (c certificateFile) validity() (begin, end time.Time, ok bool) {
	text, err := os.ReadFile(c.path)
	if err != nil {
		return begin, end, false
	}
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		found, err := x509.ParseCertificate(block.Bytes)
		if block.Type != "CERTIFICATE" || err != nil {
			continue
		}
		if found.NotAfter.After(end) {
			begin = found.NotBefore
			end = found.NotAfter
			ok = true
		}
		if !c.all {
			break
		}
	}
	return begin, end, ok
}

// warning returns a message if the certificate has expired or expires soon, and otherwise an empty
// string.
func (c certificateFile) warning(now time.Time) string {
	begin, end, ok := c.validity()
	switch {
	case !ok || now.Add(min(certificateNotice, end.Sub(begin)/5)).Before(end):
		return ""
	case now.After(end):
		return fmt.Sprintf("certificate %s (%s) expired at %s; replace it", c.path, c.key, end.UTC().Format(time.RFC3339))
	}
	return fmt.Sprintf("certificate %s (%s) expires at %s; replace it before then", c.path, c.key, end.UTC().Format(time.RFC3339))
}

// certificateWarnings returns the expiry warnings for pghad check.
func certificateWarnings(cfg *config.Config, server string) (warnings []config.Problem) {
	for _, file := range certificatesOf(cfg, server) {
		if warning := file.warning(time.Now()); warning != "" {
			warnings = append(warnings, cfg.Remark(file.key, warning))
		}
	}
	return warnings
}

// CertificateCheck checks for expiring certificates, and exports the expiry times as a metric.
type CertificateCheck struct {
	files func() []certificateFile // returns the files currently in use
	ends  *prometheus.GaugeVec
}

// NewCertificateCheck returns the check of a running node. The current function returns the
// configuration in effect.
func NewCertificateCheck(current func() *config.Config, at localnode.Address, binDir string, logger *slog.Logger) *CertificateCheck {
	files := func() []certificateFile {
		cfg := current()
		return certificatesOf(cfg, serverCertificate(cfg, at, binDir, logger))
	}
	cfg := current()
	ends := prometheus.NewGaugeVec(prometheus.GaugeOpts{
		Name:        "pghad_certificate_expiry_timestamp_seconds",
		Help:        "Expiry time of the certificate in each configured file, as a Unix timestamp.",
		ConstLabels: prometheus.Labels{"scope": cfg.Cluster, "name": cfg.Node},
	}, []string{"key"})
	return &CertificateCheck{files: files, ends: ends}
}

// Collector returns the metric with the expiry times that Warnings has last read.
func (c *CertificateCheck) Collector() prometheus.Collector { return c.ends }

// Warnings reads the certificates, and reports those that have expired or expire soon.
func (c *CertificateCheck) Warnings(context.Context) (warnings []pg.Warning, _ error) {
	c.ends.Reset()
	for _, file := range c.files() {
		if _, end, ok := file.validity(); ok {
			c.ends.WithLabelValues(file.key).Set(float64(end.Unix()))
		}
		if text := file.warning(time.Now()); text != "" {
			warnings = append(warnings, warn.Certificate.Newf("%s", text))
		}
	}
	return warnings, nil
}
