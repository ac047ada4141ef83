package setup

import (
	"crypto/x509"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/stored"
)

// carry writes a site file and reads it again.
func carry(t *testing.T, site *Site) (*Site, error) {
	t.Helper()
	site.Hosts = []string{"127.78.0.1"}
	data, err := json.Marshal(site)
	require.NoError(t, err)
	path := filepath.Join(t.TempDir(), "file.site")
	require.NoError(t, os.WriteFile(path, append([]byte("\ufeff"), data...), 0o600))
	return ReadSite(path)
}

// secondSite creates the first node of a site named west, and makes the first node of east trust it.
func secondSite(t *testing.T, east Place, clients ...string) Place {
	t.Helper()
	issuer := issuerOf(t, east)
	site, err := issuer.newSite(stored.Cluster{}, "west", time.Now())
	require.NoError(t, err)
	site, err = carry(t, site)
	require.NoError(t, err)
	join(t, issuer.updates(issuer.trusting("west", site.New.CACert), time.Now().Add(time.Second))[0], east)

	west := place(t)
	cluster := clusterOf(t, "w1=127.78.1.1,w2=127.78.1.2,w3=127.78.1.3", "embedded")
	require.Error(t, site.Adopt(&cluster), "the name differs")
	cluster.Name, cluster.Clients = "west", clients
	require.NoError(t, site.Adopt(&cluster))
	_, _, err = New(cluster, Options{Place: west, Site: site, Now: time.Now()})
	require.NoError(t, err)
	return west
}

func contentOf(t *testing.T, p Place, name string) string {
	t.Helper()
	content, _, err := p.read(name)
	require.NoError(t, err)
	return content
}

// accepts reports whether a CA file verifies a node's certificate.
func accepts(t *testing.T, trusted string, node Place, usage x509.ExtKeyUsage) bool {
	t.Helper()
	roots, err := certs.ParsePool("roots", []byte(trusted))
	require.NoError(t, err)
	chain := contentOf(t, node, certFile)
	intermediates, err := certs.ParsePool("chain", []byte(chain))
	require.NoError(t, err)
	_, err = readCertificates(chain)[0].Verify(x509.VerifyOptions{Roots: roots, Intermediates: intermediates, KeyUsages: []x509.ExtKeyUsage{usage}})
	return err == nil
}

func TestNewSiteInheritsSettings(t *testing.T) {
	t.Parallel()
	east := first(t)
	edit(t, east, "\npostgres:\n", "\ncallbacks:\n  on_role_change: /bin/move-address\npostgres:\n  slots: {backup: physical}\n  archive:\n    command: push %p\n")
	west := secondSite(t, east, "10.9.0.0/16")
	before, err := config.Load(config.Options{File: east.File})
	require.NoError(t, err)
	cfg, err := config.Load(config.Options{File: west.File})
	require.NoError(t, err)

	require.Equal(t, config.FromStandby, cfg.BootstrapFrom)
	require.Equal(t, config.StandbyCluster{Name: "my-orders", Hosts: []string{"127.78.0.1"}}, cfg.StandbyCluster)
	require.Equal(t, "push %p", cfg.Postgres.Archive.Command)
	require.Equal(t, "my_orders", cfg.Initdb.Database)
	require.Equal(t, append(before.Postgres.HBA, "hostssl all all 10.9.0.0/16 scram-sha-256"), cfg.Postgres.HBA)
	require.Empty(t, cfg.Postgres.Slots)
	require.NotContains(t, contentOf(t, west, "../pghad.yaml"), "move-address")
	for name, shared := range map[string]bool{replicationPassword: true, databasePassword: true, apiPassword: false, authorityKey: false} {
		require.Equal(t, shared, contentOf(t, east, name) == contentOf(t, west, name), name)
	}

	replica := place(t)
	join(t, bundleFor(t, west, Node{Name: "w2"}), replica)
	joined, err := config.Load(config.Options{File: replica.File})
	require.NoError(t, err)
	require.Equal(t, cfg.StandbyCluster, joined.StandbyCluster)
}

func TestSitesTrustEachOther(t *testing.T) {
	t.Parallel()
	east := first(t)
	ofClients := contentOf(t, east, caFile)
	west := secondSite(t, east)
	require.True(t, accepts(t, contentOf(t, east, caFile), west, x509.ExtKeyUsageClientAuth))
	require.True(t, accepts(t, contentOf(t, west, caFile), east, x509.ExtKeyUsageClientAuth))
	require.True(t, accepts(t, ofClients, west, x509.ExtKeyUsageServerAuth))
	require.False(t, issuerOf(t, east).replacingCA(), "the other site's CA is not an old one")

	removed := issuerOf(t, east).trusting("west", "")[caFile]
	require.Equal(t, ofClients, removed)
	require.False(t, accepts(t, removed, west, x509.ExtKeyUsageClientAuth))
}

func TestImportTakesPasswordsOnlyAtTheStandbySite(t *testing.T) {
	t.Parallel()
	east := first(t)
	west := secondSite(t, east)
	site := issuerOf(t, east).describeSite(stored.Cluster{}, time.Now().Add(time.Hour))
	require.True(t, issuerOf(t, west).hasImported(site, true))
	site.Files[replicationPassword] = "new"
	require.False(t, issuerOf(t, west).hasImported(site, true))

	require.NotContains(t, join(t, issuerOf(t, west).imports(t.Context(), site, false)[0], west).Installed, replicationPassword)
	require.Contains(t, join(t, issuerOf(t, west).imports(t.Context(), site, true)[0], west).Installed, replicationPassword)
	site.Created, site.Files[replicationPassword] = time.Now(), "outdated"
	require.Contains(t, join(t, issuerOf(t, west).imports(t.Context(), site, true)[0], west).Kept, replicationPassword)

	standby := issuerOf(t, west)
	standby.records.Quorum.Value.Standby = &stored.Standby{}
	require.Empty(t, standby.describeSite(standby.records, time.Now()).Files)
	bundles, _, err := standby.NewPasswords(t.Context(), time.Now())
	require.NoError(t, err)
	require.NotContains(t, bundles[0].Files, replicationPassword)
}

func TestInvalidSiteFiles(t *testing.T) {
	t.Parallel()
	issuer, stranger := issuerOf(t, first(t)), first(t)
	for name, spoil := range map[string]func(*Site){
		"later format": func(s *Site) { s.Format++ },
		"no format":    func(s *Site) { s.Format = 0 },
		"other file":   func(s *Site) { s.Files["../pghad.yaml"] = "x" },
		"host setting": func(s *Site) { s.Settings = []config.Setting{{Key: "postgres.data_dir", Value: "/"}} },
		"further CA":   func(s *Site) { s.Authorities += s.New.CACert },
		"wrong key":    func(s *Site) { s.New.CAKey = contentOf(t, stranger, authorityKey) },
		"long name":    func(s *Site) { s.New.Cluster = strings.Repeat("n", 100) },
	} {
		site, err := issuer.newSite(stored.Cluster{}, "west", time.Now())
		require.NoError(t, err)
		spoil(site)
		_, err = carry(t, site)
		require.Error(t, err, name)
	}
}

func TestRecordOverridesTheSiteInTheFile(t *testing.T) {
	t.Parallel()
	cfg, err := config.Load(config.Options{File: secondSite(t, first(t)).File})
	require.NoError(t, err)
	require.Equal(t, []string{"west", "my-orders"}, TrustedClusters(cfg))
	edited, err := new(config.Record).With([]config.Edit{{Key: "standby_cluster.name"}})
	require.NoError(t, err)
	cfg, err = cfg.WithStored(record.Config{Format: 1, Version: 1, Values: edited.Values()})
	require.NoError(t, err)
	require.Empty(t, cfg.StandbyCluster.Name)
}

func TestOutdatedSiteFile(t *testing.T) {
	t.Parallel()
	first, err := newAuthority("west", time.Now())
	require.NoError(t, err)
	second, err := newAuthority("west", time.Now(), certs.Predecessors(first.Cert)...)
	require.NoError(t, err)
	// These are the CAs of a site before, during and after a replacement.
	stages := []string{string(certs.Encode(first.Cert)), string(certs.Encode(second.Cert)) + string(certs.Encode(first.Cert)), string(certs.Encode(second.Cert))}
	for imported, trusted := range stages {
		for exported, authorities := range stages {
			require.Equal(t, exported < imported, (&Site{Authorities: authorities}).isOutdated(trusted), "file %d after file %d", exported, imported)
		}
	}
}
