package setup

import (
	"crypto/sha256"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/certs"
)

// Two sites are two clusters with the same data. Each has its own store and its own CA, so that it can
// lose the other. Their nodes trust both CAs, and share the passwords of PostgreSQL's roles.

const siteFormat = 1

// Site is the content of a site file, which describes one site to the other. It contains secrets. Fields
// may be added but never renamed or removed.
type Site struct {
	Format      int       `json:"site_format"`
	Cluster     string    `json:"cluster"`
	Hosts       []string  `json:"hosts"` // of the database servers
	SystemID    string    `json:"system_id"`
	Created     time.Time `json:"created"`
	Authorities string    `json:"authorities"` // the cluster's own CAs, in PEM format
	// Files holds the passwords of the roles if the cluster is the primary site, and serverCAFile.
	Files    map[string]string `json:"files"`
	Settings []config.Setting  `json:"settings"`
	// New is set by pghad site add.
	New *NewSite `json:"new,omitempty"`
}

// NewSite holds what pghad init needs in addition to create the other site.
type NewSite struct {
	Cluster string `json:"cluster"`
	// The first site creates the CA, so that it can trust it before the new site exists.
	CACert      string `json:"ca_cert"`
	CAKey       string `json:"ca_key"`
	Endorsement string `json:"endorsement"` // lets the first site's clients accept the new nodes

	Omitted   []string  `json:"omitted,omitempty"` // the names of the settings that the new site does not get
	Locales   []string  `json:"locales,omitempty"`
	Sized     bool      `json:"sized,omitempty"`
	Inherited Inherited `json:"inherited,omitzero"`
}

// siteFiles lists the keys of Site.Files.
var siteFiles = []string{replicationPassword, databasePassword, serverCAFile}

// ReadSite reads and validates a site file.
func ReadSite(path string) (*Site, error) {
	text, err := readFile(path)
	if err != nil {
		return nil, err
	}
	var site Site
	if err := json.Unmarshal([]byte(text), &site); err != nil || site.Format == 0 {
		return nil, fmt.Errorf("%s is not a site file, or was changed in transit; copy it again, for example with scp", path)
	}
	if site.Format != siteFormat {
		return nil, fmt.Errorf("%s has unsupported format %d; install the version of pghad that created it", path, site.Format)
	}
	if err := site.check(); err != nil {
		return nil, fmt.Errorf("%s is invalid: %w", path, err)
	}
	return &site, nil
}

func (s *Site) check() error {
	if err := errors.Join(record.ValidName("cluster", s.Cluster), checkHosts(s.Hosts)); err != nil {
		return err
	}
	own, foreign := splitByCluster(s.Authorities, s.Cluster)
	if own == "" || foreign != "" {
		return errors.New("it must contain the CAs of its cluster, and no others")
	}
	for name := range s.Files {
		if !slices.Contains(siteFiles, name) {
			return fmt.Errorf("unexpected file %.80q", name)
		}
	}
	for _, setting := range s.Settings {
		if err := setting.CheckShared(); err != nil {
			return fmt.Errorf("%w; install the version of pghad that created it", err)
		}
	}
	if s.New == nil {
		return nil
	}
	_, err := readAuthority(s.New.CACert, s.New.CAKey)
	return errors.Join(err, record.ValidName("cluster", s.New.Cluster))
}

func checkHosts(hosts []string) error {
	if len(hosts) == 0 {
		return errors.New("no database server is listed")
	}
	for _, host := range hosts {
		if (Node{Name: "node", Address: host}).check() != nil {
			return fmt.Errorf("%.80q is not the IP address or name of a host; list hosts as 10.2.0.11,10.2.0.12, without ports", host)
		}
	}
	return nil
}

// splitByCluster divides certificates into the CAs that pghad has created for a cluster, and the rest.
func splitByCluster(trusted, cluster string) (own, rest string) {
	var matching, others []byte
	for _, cert := range readCertificates(trusted) {
		if isAuthorityOf(cert, cluster) {
			matching = append(matching, certs.Encode(cert)...)
		} else {
			others = append(others, certs.Encode(cert)...)
		}
	}
	return string(matching), string(others)
}

// isOutdated reports whether the file would bring back a CA that the other site has replaced, or would
// drop its successor.
func (s *Site) isOutdated(trusted string) bool {
	known := readCertificates(trusted)
	for i, ca := range readCertificates(s.Authorities) {
		isReplaced := slices.ContainsFunc(known, func(other *x509.Certificate) bool { return certs.IssuedBySuccessor(other, certs.Encode(ca)) })
		if isCurrentThere := i == 0; isReplaced && (isCurrentThere || !slices.ContainsFunc(known, ca.Equal)) {
			return true
		}
	}
	return false
}

// digest identifies the file among the arguments of init.
func (s *Site) digest() string { return fmt.Sprintf("site %x", sha256.Sum256([]byte(s.New.CACert))) }

// Adopt completes the description of the new site, and returns an error if the file is for another.
func (s *Site) Adopt(cluster *Cluster) error {
	if cluster.Name != s.New.Cluster {
		return fmt.Errorf("the site file is for cluster %s; omit --cluster", s.New.Cluster)
	}
	cluster.Inherited = s.New.Inherited
	return nil
}

// settings returns the settings of the new site's first node. The given ones take precedence.
func (s *Site) settings(cluster Cluster, given []config.Setting) []config.Setting {
	settings := slices.Clone(s.Settings)
	for i, setting := range settings {
		if setting.Key != "postgres.hba" {
			continue
		}
		settings[i].List = slices.Clone(setting.List)
		for _, network := range cluster.Clients {
			settings[i].List = append(settings[i].List, "hostssl all all "+network+" scram-sha-256")
		}
	}
	for _, locale := range s.New.Locales {
		settings = append(settings, config.Setting{Key: "initdb.locale", Value: locale})
	}
	return append(config.Override(settings, given),
		config.Setting{Key: "bootstrap_from", Value: config.FromStandby},
		config.Setting{Key: "standby_cluster.name", Value: s.Cluster},
		config.Setting{Key: "standby_cluster.hosts", List: s.Hosts})
}

// TrustedClusters returns the clusters whose nodes can log in to the local server.
func TrustedClusters(cfg *config.Config) (clusters []string) {
	for _, cert := range localnode.CertificatesIn(cfg.Postgres.Replication.SSLRootCert) {
		if cluster, named := strings.CutPrefix(cert.Subject.CommonName, authorityName("")); named && certs.FromInit(cert) {
			clusters = append(clusters, cluster)
		}
	}
	return clusters
}
