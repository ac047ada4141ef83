package setup

import (
	"crypto/x509"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/certs"
)

func TestParseNodes(t *testing.T) {
	t.Parallel()
	nodes, err := ParseNodes("n1=10.0.0.11, n2=fd00::2,n3=db3.example.com")
	require.NoError(t, err)
	require.Equal(t, []Node{{"n1", "10.0.0.11"}, {"n2", "fd00::2"}, {"n3", "db3.example.com"}}, nodes)
	for text, want := range map[string]string{
		"":                         `node name "": must have 1 to 48`,
		"N1=10.0.0.11":             `node name "N1": must have 1 to 48`,
		"n1":                       `node n1: "" is not an IP address`,
		"n1=10.0.0.11:5432":        `use the form n1=10.0.0.11, without a port`,
		"n1=10.0.0":                `"10.0.0" is not an IP address`,
		"n1=127.0.0.1,n2=10.0.0.2": "loopback address",
		"n1=0.0.0.0":               "wildcard or multicast address",
		"n1=10.0.0.1,n2=10.0.0.1":  "each node needs a unique name and address",
		"n1=10.0.0.1,n1=10.0.0.2":  "each node needs a unique name and address",
	} {
		_, err := ParseNodes(text)
		require.ErrorContains(t, err, want, text)
	}
}

// place returns a Place in a new temporary directory.
func place(t *testing.T) Place {
	t.Helper()
	dir := t.TempDir()
	return Place{File: filepath.Join(dir, "pghad.yaml"), DataDir: filepath.Join(dir, "it's data"), Owner: Owner{Home: dir}}
}

func clusterOf(t *testing.T, nodes, store string) Cluster {
	t.Helper()
	found, err := ParseNodes(nodes)
	require.NoError(t, err)
	where, err := ParseStore(store)
	require.NoError(t, err)
	return Cluster{Name: "my-orders", Nodes: found, Store: where}
}

const three = "n1=127.0.0.1,n2=127.0.0.2,n3=127.0.0.3"

// TestConfigurations verifies that the generated configuration is valid for every kind of store and
// node.
func TestConfigurations(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		nodes, store, node string
		want               config.DCS
	}{
		{three, "embedded", "n2", config.DCS{Type: "embedded", Endpoints: []string{"https://127.0.0.1:2379", "https://127.0.0.2:2379", "https://127.0.0.3:2379"}}},
		{"n1=::1", "embedded", "n1", config.DCS{Type: "embedded", Endpoints: []string{"https://[::1]:2379"}}},
		{three + ",n4=localhost", "embedded", "n4", config.DCS{Type: "etcd", Endpoints: []string{"https://127.0.0.1:2379", "https://127.0.0.2:2379", "https://127.0.0.3:2379"}}},
		{"n1=127.0.0.1,n2=127.0.0.2", "http://10.0.0.1:2379/, http://10.0.0.2:2379", "n2", config.DCS{Type: "etcd", Endpoints: []string{"http://10.0.0.1:2379", "http://10.0.0.2:2379"}}},
		{"n1=127.0.0.1", "http://10.0.0.1:2379,10.0.0.2:2379", "n1", config.DCS{Type: "etcd", Endpoints: []string{"http://10.0.0.1:2379", "http://10.0.0.2:2379"}}},
		{"n1=localhost", "zookeeper://zk1:2181,zk2/db", "n1", config.DCS{Type: "zookeeper", Endpoints: []string{"zk1:2181", "zk2"}, Chroot: "/db"}},
		{three, "consul", "n1", config.DCS{Type: "consul"}},
		{three, "s3://records", "n1", config.DCS{Type: "s3", Bucket: "records"}},
		{three, "dynamodb://records", "n1", config.DCS{Type: "dynamodb", Table: "records"}},
	} {
		here := place(t)
		self, undo, err := New(clusterOf(t, tt.nodes, tt.store), Options{Place: here, Now: time.Now()})
		require.NoError(t, err, tt)
		require.Equal(t, "n1", self.Name)
		if tt.node != self.Name {
			bundle := bundleFor(t, here, Node{Name: tt.node})
			undo()
			texts, err := here.files(bundle, false)
			require.NoError(t, err)
			_, err = here.create(texts)
			require.NoError(t, err)
		}
		cfg, err := config.Load(config.Options{File: here.File})
		require.NoError(t, err, tt)
		require.Equal(t, tt.node == self.Name, cfg.Bootstrap)
		require.Equal(t, here.DataDir, cfg.Postgres.DataDir)
		require.Equal(t, tt.want, config.DCS{Type: cfg.DCS.Type, Endpoints: cfg.DCS.Endpoints, Chroot: cfg.DCS.Chroot, Bucket: cfg.DCS.Bucket, Table: cfg.DCS.Table}, tt)
		require.Equal(t, "my_orders", cfg.Initdb.Database)
		require.FileExists(t, cfg.Initdb.PasswordFile)
	}
}

// TestStoreWithPassword verifies that the credentials of an external store are installed on every
// node.
func TestStoreWithPassword(t *testing.T) {
	t.Parallel()
	here, there := place(t), place(t)
	cluster := clusterOf(t, "n1=127.0.0.1,n2=127.0.0.2", "https://10.0.0.1:2379")
	cluster.Store.Username = "pghad"
	_, _, err := New(cluster, Options{Place: here, Now: time.Now(), StoreFiles: map[string]string{"store-password": "secret\n", "store-ca.crt": "authority"}})
	require.NoError(t, err)
	join(t, bundleFor(t, here, Node{Name: "n2"}), there)
	for _, place := range []Place{here, there} {
		cfg, err := config.Load(config.Options{File: place.File})
		require.NoError(t, err)
		require.Equal(t, "secret", cfg.DCS.Password.Reveal())
		require.Equal(t, place.path("store-ca.crt"), cfg.DCS.TLS.CAFile)
	}
}

// TestCertificates verifies that a node certificate is valid for servers and clients, works with
// all libpq versions, and is not trusted by another cluster's CA.
func TestCertificates(t *testing.T) {
	t.Parallel()
	now := time.Now()
	ours, err := newAuthority("orders", now)
	require.NoError(t, err)
	other, err := newAuthority("orders", now)
	require.NoError(t, err)
	text, _, err := ours.issue(&Cluster{Name: "orders"}, Node{"n1", "10.0.0.11"}, certs.Revocations{}, now)
	require.NoError(t, err)
	cert, err := readCertificate(text)
	require.NoError(t, err)
	roots, others := x509.NewCertPool(), x509.NewCertPool()
	roots.AddCert(ours.Cert)
	others.AddCert(other.Cert)
	for _, usage := range []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth} {
		_, err = cert.Verify(x509.VerifyOptions{Roots: roots, DNSName: "10.0.0.11", KeyUsages: []x509.ExtKeyUsage{usage}, CurrentTime: now.AddDate(9, 0, 0)})
		require.NoError(t, err)
	}
	_, err = cert.Verify(x509.VerifyOptions{Roots: others})
	require.Error(t, err)
	require.Contains(t, cert.DNSNames, "10.0.0.11", "libpq 14 matches IP addresses against DNS names")
	require.Equal(t, "postgres", cert.Subject.CommonName)
}

// TestNothingIsOverwritten verifies that a second run changes nothing and that a failed run leaves
// no files behind.
func TestNothingIsOverwritten(t *testing.T) {
	t.Parallel()
	here := place(t)
	_, undo, err := New(clusterOf(t, three, "embedded"), Options{Place: here, Now: time.Now()})
	require.NoError(t, err)
	before := contents(t, here)
	require.Equal(t, fs.FileMode(0o600), before["pghad/node.key"].mode)
	require.Equal(t, fs.FileMode(0o600), before["pghad/authority/ca.key"].mode)
	_, _, err = New(clusterOf(t, three, "embedded"), Options{Place: here, Now: time.Now()})
	require.ErrorIs(t, err, errExists)
	require.ErrorContains(t, err, here.File)
	require.NoError(t, os.Remove(here.File))
	_, _, err = New(clusterOf(t, three, "embedded"), Options{Place: here, Now: time.Now()})
	require.ErrorIs(t, err, errExists)
	delete(before, "pghad.yaml")
	require.Equal(t, before, contents(t, here))
	undo()
	require.Empty(t, contents(t, here))

	require.NoError(t, os.MkdirAll(filepath.Join(here.Dir(), "node.key"), 0o755)) // a conflicting path
	_, _, err = New(clusterOf(t, three, "embedded"), Options{Place: here, Now: time.Now()})
	require.ErrorIs(t, err, errExists)
	require.Empty(t, contents(t, here))
}

type content struct {
	text string
	mode fs.FileMode
}

func contents(t *testing.T, of Place) map[string]content {
	t.Helper()
	found, top := map[string]content{}, filepath.Dir(of.File)
	require.NoError(t, filepath.WalkDir(top, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		text, err := os.ReadFile(path)
		found[strings.TrimPrefix(path, top+"/")] = content{string(text), info.Mode()}
		return err
	}))
	return found
}

// TestInvalidClusters verifies the errors for invalid node lists and stores.
func TestInvalidClusters(t *testing.T) {
	t.Parallel()
	for want, cluster := range map[string]Cluster{
		"needs three or five nodes":            clusterOf(t, "n1=127.0.0.1,n2=127.0.0.2", "embedded"),
		"specify the IP address":               clusterOf(t, "n1=localhost", "embedded"),
		"this host has none of the addresses ": clusterOf(t, "n1=203.0.113.1,n2=203.0.113.2", "consul"),
	} {
		here := place(t)
		_, _, err := New(cluster, Options{Place: here, Now: time.Now()})
		require.ErrorContains(t, err, want)
		require.Empty(t, contents(t, here))
	}
	for _, store := range []string{"", "redis://x", "http://", "http://user:secret@10.0.0.1:2379", "s3://a/b", "http://a:1,https://b:1", "http://a:1,"} {
		_, err := ParseStore(store)
		require.ErrorContains(t, err, "invalid store")
		require.NotContains(t, err.Error(), "secret")
	}
	seven := clusterOf(t, three+",n4=127.0.0.4,n5=127.0.0.5,n6=127.0.0.6,n7=127.0.0.7", "embedded")
	require.NoError(t, seven.complete(seven.Nodes[6]))
	require.Equal(t, []string{"n7", "n1", "n2", "n3", "n4", "n5", "n6"}, seven.Store.Members)
}

// TestReservedNames verifies that a cluster may have a name that PostgreSQL reserves for roles.
func TestReservedNames(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"public", "pg-cluster", "postgres"} {
		here, cluster := place(t), clusterOf(t, three, "embedded")
		cluster.Name = name
		_, _, err := New(cluster, Options{Place: here, Database: strings.ReplaceAll(name, "-", "_"), Now: time.Now()})
		require.ErrorContains(t, err, "invalid database name")
		_, _, err = New(cluster, Options{Place: here, Now: time.Now()})
		require.NoError(t, err)
		require.Equal(t, "app", load(t, here).Initdb.Database)
	}
}
