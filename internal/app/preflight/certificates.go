package preflight

import (
	"context"
	"crypto/x509"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/warn"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// noticeFor returns how long before the end of its lifetime a certificate causes a warning. Nobody
// expects a certificate to expire that was installed ten years ago, so it gets six months.
func noticeFor(lifetime time.Duration) time.Duration {
	const usual = 14 * 24 * time.Hour
	notice := max(usual, lifetime/20)
	return min(notice, lifetime/5) // Short-lived certificates are renewed late.
}

// warningTime returns the time from which a certificate causes a warning.
func warningTime(cert *x509.Certificate) time.Time {
	return cert.NotAfter.Add(-noticeFor(cert.NotAfter.Sub(cert.NotBefore)))
}

// certificateFile is a PEM file that the configuration refers to.
type certificateFile struct {
	key  string // the configuration key
	path string
	all  bool // a CA bundle, in which one valid certificate is enough
}

// storeCertificatesOf returns the files for the connections to the store, whose paths may be empty.
// The CA comes first, because an expired CA cannot renew the other certificate.
func storeCertificatesOf(cfg *config.Config) []certificateFile {
	return []certificateFile{
		{key: "dcs.tls.ca_file", path: cfg.DCS.TLS.CAFile, all: true},
		{key: "dcs.tls.cert_file", path: cfg.DCS.TLS.CertFile},
	}
}

// certificatesOf returns the certificate files whose expiry would disconnect this node. The server
// argument is the path of PostgreSQL's server certificate, or empty.
func certificatesOf(cfg *config.Config, server string) []certificateFile {
	named := []certificateFile{
		{key: "api.tls.cert_file", path: cfg.API.TLS.CertFile},
		{key: "api.tls.ca_file", path: cfg.API.TLS.CAFile, all: true},
		{key: "postgres.parameters.ssl_cert_file", path: server},
		{key: "postgres.replication.sslcert", path: cfg.Postgres.Replication.SSLCert},
		{key: "postgres.replication.sslrootcert", path: cfg.Postgres.Replication.SSLRootCert, all: true},
	}
	named = append(storeCertificatesOf(cfg), named...)
	return slices.DeleteFunc(named, func(c certificateFile) bool { return c.path == "" })
}

// serverCertificate returns the path of PostgreSQL's server certificate, or an empty string.
func serverCertificate(cfg *config.Config, at localnode.Address, binDir string, logger *slog.Logger) string {
	if cfg.Witness.Enabled {
		return localnode.WitnessConfig(cfg, at, logger).ServerCert
	}
	path, err := pgctl.Inspect(localnode.ControllerConfig(cfg, at, binDir, logger)).CertificateFile()
	if err != nil {
		return "" // The controller validates these files before it starts the server.
	}
	return path
}

// read returns the file's first certificate or, for a CA bundle, the certificate that expires last.
// It returns nil for an unreadable file; the code that loads the file reports the error.
func (c certificateFile) read() *x509.Certificate {
	text, _ := os.ReadFile(c.path)
	found := certs.Parse(text)
	switch {
	case len(found) == 0:
		return nil
	case c.all:
		return slices.MaxFunc(found, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) })
	}
	return found[0]
}

// warning returns a message if the certificate has expired or expires soon, and otherwise an empty
// string.
func (c certificateFile) warning(now time.Time) string {
	cert := c.read()
	if cert == nil || now.Before(warningTime(cert)) {
		return ""
	}
	verb := "expires"
	if now.After(cert.NotAfter) {
		verb = "expired"
	}
	return fmt.Sprintf("certificate %s (%s) %s at %s; %s", c.path, c.key, verb, cert.NotAfter.UTC().Format(time.RFC3339), certs.RenewalHint(cert))
}

// ExpiredStoreCertificate describes an expired certificate that keeps this host from using the store,
// and how to renew it. It returns "" if there is none.
func ExpiredStoreCertificate(cfg *config.Config) string {
	now := time.Now()
	for _, file := range storeCertificatesOf(cfg) {
		if cert := file.read(); cert != nil && now.After(cert.NotAfter) {
			return file.warning(now)
		}
	}
	return ""
}

// distinctFiles keeps the first key of each file, because pghad init uses two files for all keys.
func distinctFiles(files []certificateFile) (distinct []certificateFile) {
	for _, file := range files {
		isSame := func(other certificateFile) bool { return other.path == file.path && other.all == file.all }
		if !slices.ContainsFunc(distinct, isSame) {
			distinct = append(distinct, file)
		}
	}
	return distinct
}

// certificateWarnings returns the expiry warnings for pghad check.
func certificateWarnings(cfg *config.Config, server string) (warnings []config.Problem) {
	for _, file := range distinctFiles(certificatesOf(cfg, server)) {
		if warning := file.warning(time.Now()); warning != "" {
			warnings = append(warnings, cfg.Remark(file.key, warning))
		}
	}
	return warnings
}

// CertificateCheck checks for expiring certificates, and exports the expiry times as a metric.
type CertificateCheck struct {
	files        func() []certificateFile // returns the files currently in use
	ends         *prometheus.GaugeVec
	warningTimes *prometheus.GaugeVec
}

// NewCertificateCheck returns the check of a running node. The current function returns the
// configuration in effect.
func NewCertificateCheck(current func() *config.Config, at localnode.Address, binDir string, logger *slog.Logger) *CertificateCheck {
	files := func() []certificateFile {
		cfg := current()
		return certificatesOf(cfg, serverCertificate(cfg, at, binDir, logger))
	}
	cfg := current()
	gauge := func(name, help string) *prometheus.GaugeVec {
		labels := prometheus.Labels{"scope": cfg.Cluster, "name": cfg.Node}
		return prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: name, Help: help, ConstLabels: labels}, []string{"key"})
	}
	return &CertificateCheck{
		files: files,
		ends: gauge("pghad_certificate_expiry_timestamp_seconds",
			"Expiry time of the certificate in each configured file, as a Unix timestamp."),
		warningTimes: gauge("pghad_certificate_warning_timestamp_seconds",
			"Time from which pghad warns of the certificate's expiry, as a Unix timestamp."),
	}
}

// Describe implements prometheus.Collector.
func (c *CertificateCheck) Describe(descriptions chan<- *prometheus.Desc) {
	c.ends.Describe(descriptions)
	c.warningTimes.Describe(descriptions)
}

// Collect implements prometheus.Collector, with the times that Warnings has last read.
func (c *CertificateCheck) Collect(metrics chan<- prometheus.Metric) {
	c.ends.Collect(metrics)
	c.warningTimes.Collect(metrics)
}

// Warnings reads the certificates, and reports those that have expired or expire soon.
func (c *CertificateCheck) Warnings(context.Context) (warnings []pg.Warning, _ error) {
	files := c.files()
	c.ends.Reset()
	c.warningTimes.Reset()
	for _, file := range files {
		if cert := file.read(); cert != nil {
			c.ends.WithLabelValues(file.key).Set(float64(cert.NotAfter.Unix()))
			c.warningTimes.WithLabelValues(file.key).Set(float64(warningTime(cert).Unix()))
		}
	}
	for _, file := range distinctFiles(files) {
		if text := file.warning(time.Now()); text != "" {
			warnings = append(warnings, warn.Certificate.Newf("%s", text))
		}
	}
	return warnings, nil
}
