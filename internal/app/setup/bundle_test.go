package setup

import (
	"bytes"
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/config"
)

func issuerOf(t *testing.T, p Place) *Issuer {
	t.Helper()
	issuer, err := OpenIssuer(p)
	require.NoError(t, err)
	return issuer
}

// bundleFor creates a complete bundle, as pghad bundle does.
func bundleFor(t *testing.T, from Place, node Node) Bundle {
	t.Helper()
	issuer := issuerOf(t, from)
	if node.Address != "" {
		require.NoError(t, issuer.Cluster.Add(node))
	}
	node, err := issuer.Cluster.Find(node.Name)
	require.NoError(t, err)
	bundles, err := issuer.Bundles(t.Context(), []Node{node}, time.Now())
	require.NoError(t, err)
	require.NoError(t, issuer.Save())
	return transfer(t, bundles[0])
}

// transfer encodes and decodes a bundle.
func transfer(t *testing.T, b Bundle) Bundle {
	t.Helper()
	data, err := b.Encode()
	require.NoError(t, err)
	b, err = ReadBundle(bytes.NewReader(data))
	require.NoError(t, err)
	return b
}

func join(t *testing.T, b Bundle, p Place) Joined {
	t.Helper()
	done, err := Join(transfer(t, b), p)
	require.NoError(t, err)
	return done
}

// first creates the first node of a cluster. No server listens on its addresses.
func first(t *testing.T) Place {
	t.Helper()
	here := place(t)
	_, _, err := New(clusterOf(t, "n1=127.78.0.1,n2=127.78.0.2,n3=127.78.0.3", "embedded"), Options{Place: here, Now: time.Now()})
	require.NoError(t, err)
	return here
}

func edit(t *testing.T, p Place, old, replacement string) {
	t.Helper()
	text, err := os.ReadFile(p.File)
	require.NoError(t, err)
	require.Contains(t, string(text), old)
	require.NoError(t, os.WriteFile(p.File, []byte(strings.Replace(string(text), old, replacement, 1)), 0o600))
}

func load(t *testing.T, p Place) *config.Config {
	t.Helper()
	cfg, err := config.Load(config.Options{File: p.File})
	require.NoError(t, err)
	return cfg
}

const backupSettings = `
backup:
  command: [/bin/cp, -a, /backup/monday/., "{dir}"]
  restore_command: pgbackrest archive-get %f "%p"
tags: {nofailover: true}
timing: {ttl: 20s}
postgres:
  archive:
    command: "test ! -f /wal/%f && cp %p '/wal/%f' # copy"
`

func TestSettingsTravelInBundles(t *testing.T) {
	t.Parallel()
	here, old, fresh := first(t), place(t), place(t)
	join(t, bundleFor(t, here, Node{Name: "n2"}), old)
	edit(t, here, "\npostgres:\n", backupSettings)
	edit(t, here, "    ssl: on\n", "    ssl: on\n    cron.database_name: 'null'\n")
	edit(t, here, "samenet", "10.1.0.0/16")
	require.NoError(t, os.Chmod(here.File, 0o600))
	want := load(t, here)

	join(t, bundleFor(t, here, Node{Name: "n3"}), fresh)
	got := load(t, fresh)
	require.Equal(t, want.SharedSettings(), got.SharedSettings())
	require.Equal(t, want.Postgres.Archive, got.Postgres.Archive)
	require.Equal(t, fresh.path(certFile), got.Postgres.Parameters["ssl_cert_file"])
	require.False(t, got.Tags.NoFailover)
	require.EqualValues(t, 0o640, contents(t, fresh)["pghad.yaml"].mode, "commands may contain secrets")

	edit(t, old, "\npostgres:\n", "\nbackup:\n    restore_command: own %f %p # comment\npostgres:\n")
	done := join(t, bundleFor(t, here, Node{Name: "n2"}), old)
	require.Equal(t, []string{"backup.command", "postgres.archive.command"}, done.Added)
	require.Equal(t, []string{"backup.restore_command", "postgres.parameters.cron.database_name", "postgres.hba", "timing.ttl"}, done.Different)
	got = load(t, old)
	require.Equal(t, want.Postgres.Archive, got.Postgres.Archive)
	require.Equal(t, want.Backup.Command, got.Backup.Command)
	require.Equal(t, "own %f %p", got.Backup.RestoreCommand)
}

func TestSettingsThatCannotBeAddedAreReported(t *testing.T) {
	t.Parallel()
	here, there := first(t), place(t)
	join(t, bundleFor(t, here, Node{Name: "n2"}), there)
	edit(t, here, "\npostgres:\n", backupSettings)
	edit(t, there, "\npostgres:\n", "\nbackup: {restore_command: own %f %p}\npostgres:\n")
	before := contents(t, there)["pghad.yaml"]
	done := join(t, bundleFor(t, here, Node{Name: "n2"}), there)
	require.Contains(t, done.Different, "backup.command")
	require.Equal(t, before, contents(t, there)["pghad.yaml"])
}

func TestOldBundleUndoesNothing(t *testing.T) {
	t.Parallel()
	here, there := first(t), place(t)
	older, newer := bundleFor(t, here, Node{Name: "n2"}), bundleFor(t, here, Node{Name: "n2"})
	require.True(t, join(t, older, there).New)
	require.Empty(t, join(t, older, there).Installed)
	require.Equal(t, []string{apiPassword, replicationPassword}, join(t, newPasswords(t, there)[1], there).Installed)

	done := join(t, newer, there)
	require.Equal(t, []string{certFile}, done.Installed)
	require.Equal(t, []string{apiPassword, replicationPassword}, done.Kept)
	before := contents(t, there)
	require.Equal(t, newer.Files[keyFile], before["pghad/node.key"].text)
	require.Empty(t, join(t, older, there).Installed)
	require.Equal(t, before, contents(t, there))
}

// TestBundleWithoutTimes covers the bundles of versions that wrote only the first four fields.
func TestBundleWithoutTimes(t *testing.T) {
	t.Parallel()
	here, there := first(t), place(t)
	issuer := issuerOf(t, here)
	at := func(age time.Duration) Bundle {
		b, err := issuer.Bundles(t.Context(), issuer.Cluster.Nodes[1:2], time.Now().Add(-age))
		require.NoError(t, err)
		delete(b[0].Files, databasePassword)
		return Bundle{Format: 1, Cluster: b[0].Cluster, Node: "n2", Files: b[0].Files}
	}
	join(t, at(time.Hour), there)
	require.Empty(t, load(t, there).Initdb.Database)
	require.Equal(t, []string{certFile}, join(t, at(time.Minute), there).Installed)
	require.Empty(t, join(t, at(time.Hour), there).Installed)
	join(t, bundleFor(t, here, Node{Name: "n2"}), there)
	require.Equal(t, there.path(databasePassword), load(t, there).Initdb.PasswordFile)
}

func TestJoinRefusesOtherBundles(t *testing.T) {
	t.Parallel()
	here, there := first(t), place(t)
	join(t, bundleFor(t, here, Node{Name: "n2"}), there)
	before := contents(t, there)
	for _, b := range []Bundle{bundleFor(t, here, Node{Name: "n3"}), bundleFor(t, first(t), Node{Name: "n2"})} {
		_, err := Join(b, there)
		require.ErrorIs(t, err, errExists)
	}
	require.Equal(t, before, contents(t, there))
	_, err := Join(bundleFor(t, here, Node{Name: "n4", Address: "203.0.113.4"}), place(t))
	require.ErrorContains(t, err, "this host does not have that address")
	require.Len(t, bundleFor(t, here, Node{Name: "n4"}).Cluster.Nodes, 4, "the new node must be remembered")
	_, err = Join(newPasswords(t, here)[1], place(t))
	require.ErrorContains(t, err, "only updates an existing node")
}

func TestStartOver(t *testing.T) {
	t.Parallel()
	here := first(t)
	cfg := load(t, here)
	version := filepath.Join(here.DataDir, "PG_VERSION")
	require.NoError(t, os.Mkdir(here.DataDir, 0o700))
	require.NoError(t, os.WriteFile(version, []byte("15\n"), 0o600))

	other := place(t)
	other.DataDir = here.DataDir
	_, _, err := New(clusterOf(t, three, "embedded"), Options{Place: other, Now: time.Now()})
	require.ErrorIs(t, err, errExists)
	initial := bundleFor(t, first(t), Node{Name: "n2"})
	initial.Initial = true
	_, err = Join(initial, other)
	require.ErrorIs(t, err, errExists)

	pidFile, err := os.Create(filepath.Join(here.DataDir, "postmaster.pid"))
	require.NoError(t, err)
	require.NoError(t, json.NewEncoder(pidFile).Encode(os.Getpid()))
	_, err = here.Reset(cfg, time.Now())
	require.ErrorIs(t, err, errRunning)
	require.NoError(t, pidFile.Close())

	before := len(contents(t, here))
	_, err = here.Reset(cfg, time.Now())
	require.NoError(t, err)
	require.Len(t, contents(t, here), before, "nothing is deleted")
	_, _, err = New(clusterOf(t, three, "embedded"), Options{Place: here, Now: time.Now()})
	require.NoError(t, err)
}

// TestReplaceLostCA verifies that any two running nodes trust each other after every single join,
// and that a node that was down for the whole procedure can catch up.
func TestReplaceLostCA(t *testing.T) {
	t.Parallel()
	places := map[string]Place{"n1": first(t), "n2": place(t), "n3": place(t)}
	for _, name := range []string{"n2", "n3"} {
		join(t, bundleFor(t, places["n1"], Node{Name: name}), places[name])
	}
	trusts := func(verifier, presenter string) bool {
		own := contents(t, places[presenter])
		files := map[string]string{caFile: contents(t, places[verifier])["pghad/ca.crt"].text, certFile: own["pghad/node.crt"].text, keyFile: own["pghad/node.key"].text}
		return Bundle{Format: formatUpdate, Files: files}.checkFiles() == nil
	}
	round := func(bundles []Bundle, err error) {
		require.NoError(t, err)
		require.Len(t, bundles, 3)
		for _, b := range bundles[1:] {
			join(t, b, places[b.Node])
			require.True(t, trusts("n2", "n3") && trusts("n3", "n2"))
		}
	}
	ca := func() *Issuer { return issuerOf(t, places["n2"]) }
	_, err := ca().Bundles(t.Context(), ca().Cluster.Nodes, time.Now())
	require.ErrorContains(t, err, "pghad rotate ca")
	_, err = ca().newCA(time.Now()) // These bundles are lost.
	require.NoError(t, err)
	round(ca().newCA(time.Now()))
	round(ca().newCA(time.Now()))
	require.Len(t, readCertificates(ca().shared.Files[caFile]), 2)
	_, err = ca().finishCA(t.Context(), time.Now())
	require.ErrorIs(t, err, errNotReady)
	round(ca().Bundles(t.Context(), ca().Cluster.Nodes, time.Now()))

	failing := ca()
	obstacle := places["n2"].path(authorityRetired)
	require.NoError(t, os.Mkdir(obstacle, 0o700))
	keyBefore, err := os.Stat(places["n2"].path(authorityKey))
	require.NoError(t, err)
	_, err = failing.finishCA(t.Context(), time.Now())
	require.Error(t, err)
	keyAfter, err := os.Stat(places["n2"].path(authorityKey))
	require.NoError(t, err)
	require.True(t, os.SameFile(keyBefore, keyAfter), "the keys must stay until the old CA is recorded as retired")
	require.NoError(t, os.Remove(obstacle))

	round(ca().finishCA(t.Context(), time.Now()))
	require.False(t, trusts("n3", "n1"))
	require.Equal(t, 1, strings.Count(ca().keys, "BEGIN"))
	require.NoDirExists(t, places["n3"].path("authority"))

	_, err = Join(bundleFor(t, places["n1"], Node{Name: "n3"}), places["n3"])
	require.ErrorIs(t, err, errExists, "the replaced CA must not issue certificates")
	join(t, bundleFor(t, places["n2"], Node{Name: "n1"}), places["n1"])
	require.True(t, trusts("n3", "n1") && trusts("n1", "n3"))
}

// endless is a reader that never ends.
type endless struct{}

func (endless) Read(p []byte) (int, error) { return len(p), nil }

func TestBundlesAreChecked(t *testing.T) {
	t.Parallel()
	good, foreign := bundleFor(t, first(t), Node{Name: "n2"}), bundleFor(t, first(t), Node{Name: "n2"})
	for want, change := range map[string]func(*Bundle){
		"has unsupported format":  func(b *Bundle) { b.Format = 5 },
		"unexpected file":         func(b *Bundle) { b.Files["../../cron.d/x"] = "x" },
		"api-password is missing": func(b *Bundle) { delete(b.Files, apiPassword) },
		`has no node "x"`:         func(b *Bundle) { b.Node = "x" },
		"invalid certificate":     func(b *Bundle) { b.Files[keyFile] = foreign.Files[keyFile] },
		"not signed by a CA":      func(b *Bundle) { b.Files[caFile] = foreign.Files[caFile] },
		"is not a join bundle":    func(b *Bundle) { b.Format = 0 },
		"cluster name":            func(b *Bundle) { b.Cluster.Name = "../x" },
		"unexpected setting":      func(b *Bundle) { b.Settings[0].Key = "postgres.data_dir" },
	} {
		b := transfer(t, good)
		change(&b)
		data, err := b.Encode()
		require.NoError(t, err)
		_, err = ReadBundle(bytes.NewReader(data))
		require.ErrorContains(t, err, want)
	}
	data, err := good.Encode()
	require.NoError(t, err)
	for _, in := range []io.Reader{bytes.NewReader(data[:len(data)/2]), endless{}, strings.NewReader(strings.Repeat("[", 100_000))} {
		_, err = ReadBundle(in)
		require.ErrorContains(t, err, "is not a join bundle")
	}
	_, err = ReadBundle(strings.NewReader("\ufeff" + strings.ReplaceAll(string(data), "\n", "\r\n")))
	require.NoError(t, err)
}

// FuzzReadBundle verifies that an accepted bundle writes only to the node's own paths, and cannot
// change the name or the data directory of the node through the generated configuration.
func FuzzReadBundle(f *testing.F) {
	dir := f.TempDir()
	here := Place{File: filepath.Join(dir, "pghad.yaml"), DataDir: "/data"}
	_, _, err := New(Cluster{Name: "orders", Nodes: []Node{{"n1", "127.0.0.1"}}, Store: Store{Type: "embedded"}}, Options{Place: here, Now: time.Now()})
	require.NoError(f, err)
	issuer, err := OpenIssuer(here)
	require.NoError(f, err)
	complete, err := issuer.Bundles(f.Context(), issuer.Cluster.Nodes, time.Now())
	require.NoError(f, err)
	small := Bundle{Format: formatUpdate, Cluster: issuer.Cluster, Node: "n1", Settings: []config.Setting{
		{Key: "backup.command", List: []string{"/bin/cp", "{dir}"}}, {Key: "postgres.parameters", Entry: "a.b", Value: "x\nnode: y"},
	}}
	for _, b := range []Bundle{complete[0], small} {
		data, err := json.Marshal(b)
		require.NoError(f, err)
		f.Add(data)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		b, err := ReadBundle(bytes.NewReader(data))
		if err != nil {
			return
		}
		specs, err := here.files(b, false)
		require.NoError(t, err)
		for _, spec := range specs[:len(specs)-1] {
			require.Equal(t, here.Dir(), filepath.Dir(spec.path))
		}
		file := filepath.Join(t.TempDir(), "pghad.yaml")
		require.NoError(t, os.WriteFile(file, []byte(specs[len(specs)-1].content), 0o600))
		if cfg, err := config.Load(config.Options{File: file, Client: true}); err == nil {
			require.Equal(t, []string{b.Cluster.Name, b.Node, "/data"}, []string{cfg.Cluster, cfg.Node, cfg.Postgres.DataDir})
		}
	})
}

func newPasswords(t *testing.T, p Place) []Bundle {
	t.Helper()
	bundles, _, err := issuerOf(t, p).NewPasswords(t.Context(), time.Now())
	require.NoError(t, err)
	return bundles
}
