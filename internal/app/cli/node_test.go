package cli_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/etcd"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/cli"
	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// testTimeout limits waits for events. A healthy run takes seconds.
const testTimeout = time.Minute

func openStore(t *testing.T, server *testbed.EtcdServer) dcs.Store {
	t.Helper()
	store, err := etcd.Open(t.Context(), etcd.Config{Endpoints: server.Endpoints()})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, store.Close()) })
	return store
}

// node is the configuration of one node in its own directory.
type node struct {
	dir    string
	file   string
	port   int
	config string
}

func newNode(t *testing.T, endpoint, extra string) node {
	t.Helper()
	ports, err := testbed.FreePorts(1)
	require.NoError(t, err)
	testbed.ProvideModule(t)
	n := node{dir: testbed.Dir(t), port: ports[0]}
	n.file = filepath.Join(t.TempDir(), "pghad.yaml")
	n.config = fmt.Sprintf(`cluster: orders
node: a
bootstrap: true
dcs: {type: etcd, endpoints: ["%s"]}
postgres:
  data_dir: %s/data
  listen: 127.0.0.1
  port: %d
  replication: {password: secret}
%s`, endpoint, n.dir, n.port, extra)
	n.write(t, n.config)
	return n
}

func (n node) write(t *testing.T, text string) {
	t.Helper()
	require.NoError(t, os.WriteFile(n.file, []byte(text), 0o600))
}

// tree lists the contents of the node's directory.
func (n node) tree(t *testing.T) []string {
	t.Helper()
	var paths []string
	require.NoError(t, filepath.WalkDir(n.dir, func(path string, entry fs.DirEntry, err error) error {
		paths = append(paths, path+" "+entry.Type().String())
		return err
	}))
	return paths
}

// refused runs the node and verifies that it exits with code 2 and the given message, without
// changing anything on disk.
func (n node) refused(t *testing.T, sentence string) {
	t.Helper()
	before := n.tree(t)
	got := pghad(t.Context(), "run", "-c", n.file)
	require.Equal(t, 2, got.code, got.err)
	require.Equal(t, sentence, strings.ReplaceAll(lastLine(got.err), n.file, "FILE"))
	require.Equal(t, before, n.tree(t), "nothing may change on disk")
}

func lastLine(text string) string {
	lines := strings.Split(strings.TrimSpace(text), "\n")
	return lines[len(lines)-1]
}

// fakeBinary writes a script that imitates the version output of a PostgreSQL binary.
func fakeBinary(t *testing.T, dir, name, version string) {
	t.Helper()
	script := "#!/bin/sh\necho \"" + name + " (PostgreSQL) " + version + "\"\n"
	require.NoError(t, testbed.WriteExecutable(filepath.Join(dir, name), []byte(script)))
}

func TestRunRefusesInvalidSetup(t *testing.T) {
	t.Parallel()
	testbed.NeedPostgres(t)
	const unreachable = "http://127.0.0.1:1" // these errors occur before the store is contacted

	t.Run("old PostgreSQL", func(t *testing.T) {
		t.Parallel()
		bin := t.TempDir()
		for _, name := range []string{"postgres", "initdb", "pg_controldata", "pg_rewind", "pg_basebackup"} {
			fakeBinary(t, bin, name, "12.22")
		}
		n := newNode(t, unreachable, "  bin_dir: "+bin+"\n")
		n.refused(t, "postgres: "+bin+": not supported by this server: the binaries are PostgreSQL 12: version 13 or later is required; set postgres.bin_dir to its binaries")
	})
	t.Run("no PostgreSQL", func(t *testing.T) {
		t.Parallel()
		n := newNode(t, unreachable, "  bin_dir: /nowhere\n")
		n.refused(t, "postgres: PostgreSQL binaries are not usable: stat /nowhere/postgres: no such file or directory: set postgres.bin_dir to the directory that contains the PostgreSQL server and client binaries")
	})
	t.Run("managed parameter", func(t *testing.T) {
		t.Parallel()
		n := newNode(t, unreachable, "  parameters: {fsync: off}\n")
		before := n.tree(t)
		got := pghad(t.Context(), "run", "-c", n.file)
		require.Equal(t, 2, got.code)
		require.Contains(t, lastLine(got.err), "fsync")
		require.Equal(t, before, n.tree(t))
	})
	t.Run("port in use", func(t *testing.T) {
		t.Parallel()
		n := newNode(t, unreachable, "")
		listener, err := net.Listen("tcp", "127.0.0.1:"+strconv.Itoa(n.port))
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, listener.Close()) })
		n.refused(t, fmt.Sprintf("FILE:8:9: postgres.port: 127.0.0.1:%d is already in use; stop the program that uses it, or choose another port", n.port))
	})
	t.Run("address of another machine", func(t *testing.T) {
		t.Parallel()
		n := newNode(t, unreachable, "")
		n.write(t, strings.Replace(n.config, "listen: 127.0.0.1", "listen: 192.0.2.1", 1))
		const sentence = ":7:11: postgres.listen: 192.0.2.1 is not an address of this host; use a local address"
		got := pghad(t.Context(), "check", "-c", n.file)
		require.Equal(t, result{2, "", n.file + sentence + "\n"}, got)

		// The host may get the address later, so pghad run keeps waiting until the test stops it.
		running, stop := context.WithCancel(t.Context())
		defer stop()
		log := &lineWriter{wanted: sentence, seen: make(chan struct{})}
		ended := make(chan int, 1)
		go func() {
			ended <- cli.Run(running, []string{"run", "-c", n.file}, cli.Streams{In: strings.NewReader(""), Out: io.Discard, Err: log})
		}()
		select {
		case <-log.seen:
		case <-ended:
			require.FailNow(t, "the node exited", log.text())
		}
		stop()
		require.Equal(t, 0, <-ended, log.text())
	})
	t.Run("data directory is a file", func(t *testing.T) {
		t.Parallel()
		n := newNode(t, unreachable, "")
		require.NoError(t, os.WriteFile(filepath.Join(n.dir, "data"), nil, 0o600))
		n.refused(t, "FILE:6:13: postgres.data_dir: "+n.dir+"/data is not a directory; choose another path")
	})
	t.Run("missing parent directory", func(t *testing.T) {
		t.Parallel()
		n := newNode(t, unreachable, "")
		n.write(t, strings.Replace(n.config, n.dir+"/data", n.dir+"/not/there", 1))
		n.refused(t, "FILE:6:13: postgres.data_dir: "+n.dir+"/not does not exist; create it, or choose another path")
	})
	t.Run("data directory contains other files", func(t *testing.T) {
		t.Parallel()
		n := newNode(t, unreachable, "")
		require.NoError(t, os.MkdirAll(filepath.Join(n.dir, "data", "photos"), 0o700))
		n.refused(t, "FILE:6:13: postgres.data_dir: "+n.dir+"/data is not empty and is not a PostgreSQL data directory; empty it, or choose another path")
	})
	t.Run("missing log directory", func(t *testing.T) {
		t.Parallel()
		n := newNode(t, unreachable, "  log: /nowhere/postgres.log\n")
		n.refused(t, "FILE:10:8: postgres.log: /nowhere is not a directory; create it, or choose another path")
	})
}

func TestRunRefusesDataOfAnotherCluster(t *testing.T) {
	t.Parallel()
	testbed.NeedPostgres(t)
	server := testbed.StartEtcd(t)
	store := openStore(t, server)
	_, err := dcs.Put(t.Context(), store, "/service/orders/initialize", []byte("7301234567890123456"))
	require.NoError(t, err)
	n := newNode(t, server.Endpoints()[0], "")
	control := filepath.Join(n.dir, "data", "global", "pg_control")
	require.NoError(t, os.MkdirAll(filepath.Dir(control), 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(n.dir, "data", "PG_VERSION"), []byte("15\n"), 0o600))
	require.NoError(t, os.WriteFile(control, []byte{42, 0, 0, 0, 0, 0, 0, 0}, 0o600))
	n.refused(t, "FILE:6:13: postgres.data_dir: "+n.dir+"/data contains data of another cluster "+
		"(system identifier 42, but cluster orders has 7301234567890123456); correct the data directory or the cluster name")
	kvs, err := store.List(t.Context(), "/service/orders/")
	require.NoError(t, err)
	require.Len(t, kvs, 1, "nothing was written to the store")
}

func TestList(t *testing.T) {
	t.Parallel()
	server := testbed.StartEtcd(t)
	store := openStore(t, server)
	for key, value := range map[string]string{
		"initialize":     "7301234567890123456",
		"leader":         "a",
		"history":        `[[0,0,"same timeline","","a",{"term":1,"timeline":1}]]`,
		"quorum":         `{"format":1,"version":2,"nonce":"n","mode":"quorum","primary":"a.1","members":["b.2"],"k":1}`,
		"failover_state": `{"format":1,"id":1,"nonce":"n","phase":"taken","winner":"a.1"}`,
		"members/b":      `{"format":1,"role":"replica","state":"streaming","timeline":1,"received_lsn":"0/100","replayed_lsn":"0/F0","pledge":1,"incarnation":"2"}`,
	} {
		_, err := dcs.Put(t.Context(), store, "/service/orders/"+key, []byte(value))
		require.NoError(t, err)
	}
	address := server.Endpoints()[0]
	got := pghad(t.Context(), "list", "--cluster", "orders", "--dcs-endpoints", address)
	require.Equal(t, result{0, `cluster      orders
writes       Write status unknown: primary a (timeline 1) has not published its status yet
health       degraded: the loss of one host can stop writes
leader       a, timeline 1
quorum       commits wait for b (quorum mode)
election     finished, won by a

NODE  ROLE            STATE      TIMELINE
a     leader          absent     -
b     quorum standby  streaming  1

warning (no_writes): no leader is known to accept writes
warning (node_down): node a is down; check its host and its log, and start pghad there
`, ""}, got)

	got = pghadEnv(t.Context(), []string{"PGHAD_DCS_ENDPOINTS=" + address, "PGHAD_CLUSTER=orders"}, "list", "-o", "json")
	require.Equal(t, 0, got.code)
	require.Empty(t, got.err)
	text := compact(t, got.out)
	require.True(t, strings.HasPrefix(text, `{"namespace":"service","cluster":"orders",`), text)
	var view clusterview.View
	require.NoError(t, json.Unmarshal([]byte(got.out), &view))
	require.EqualValues(t, 1, view.Term)

	got = pghad(t.Context(), "list", "--cluster", "orders", "--namespace", "elsewhere", "--dcs-endpoints", address)
	require.Equal(t, result{1, `cluster      orders
writes       Cluster not found: the store has no records under /elsewhere/orders/
health       degraded: the loss of one host can stop writes
leader       none: the cluster has not been created or restored yet

warning (no_writes): no leader is known to accept writes
`, "pghad: cluster orders does not exist in namespace elsewhere; check the name\n"}, got)
	require.Equal(t, 1, pghad(t.Context(), "forget", "wrong", "--yes", "--dcs-endpoints", address).code)
}

// TestRunOneNode verifies that a node creates its cluster, becomes the leader, and shuts down
// cleanly without leaving server processes behind.
func TestRunOneNode(t *testing.T) {
	t.Parallel()
	testbed.NeedPostgres(t)
	server := testbed.StartEtcd(t)
	store := openStore(t, server)
	n := newNode(t, server.Endpoints()[0], "")
	log := filepath.Join(n.dir, "server.log")
	n.write(t, n.config+"  log: "+log+"\nsingle_node: true\n")

	running, stop := context.WithCancel(t.Context())
	ended := make(chan result, 1)
	go func() { ended <- pghad(running, "run", "-c", n.file) }()
	awaitView(t, store, ended, func(v clusterview.View) bool { return v.Term == 1 && v.Gate == "open" })

	second := pghad(t.Context(), "run", "-c", n.file)
	require.Equal(t, 2, second.code, second.err)
	require.Equal(t, "postgres: state directory "+n.dir+"/data.pghad: in use by another controller; "+
		"give each server its own directory, or stop the other controller", lastLine(second.err))

	stop()
	got := <-ended
	require.Equal(t, 0, got.code, got.err)
	require.Empty(t, serverProcesses(t, filepath.Join(n.dir, "data")))
	text, err := os.ReadFile(log)
	require.NoError(t, err)
	require.Contains(t, string(text), "database system is shut down")
	_, err = store.Get(t.Context(), "/service/orders/leader")
	require.ErrorIs(t, err, dcs.ErrNotFound, "the lock was released")
}

// TestRunWithBlockedLog verifies that a node does not block when its log is not being read.
func TestRunWithBlockedLog(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	testbed.NeedPostgres(t)
	server := testbed.StartEtcd(t)
	n := newNode(t, server.Endpoints()[0], "")
	n.write(t, n.config+"single_node: true\n")
	reader, log := io.Pipe()
	running, stop := context.WithCancel(t.Context())
	ended := make(chan result, 1)
	go func() {
		code := cli.Run(running, []string{"run", "-c", n.file}, cli.Streams{In: strings.NewReader(""), Out: io.Discard, Err: log})
		ended <- result{code: code}
	}()
	awaitView(t, openStore(t, server), ended, func(v clusterview.View) bool { return v.Term == 1 && v.Gate == "open" })
	stop()
	require.Equal(t, 0, (<-ended).code)
	require.NoError(t, reader.Close())
}

// TestRunWithoutStore verifies that a node with an unreachable store logs the problem, keeps
// retrying, creates no data directory, and stops on request.
func TestRunWithoutStore(t *testing.T) {
	t.Parallel()
	testbed.NeedPostgres(t)
	n := newNode(t, "http://127.0.0.1:1", "timing: {request: 200ms}\n")
	running, stop := context.WithCancel(t.Context())
	defer stop()
	log := &lineWriter{wanted: "could not reach the store; retrying", seen: make(chan struct{})}
	ended := make(chan int, 1)
	go func() {
		ended <- cli.Run(running, []string{"run", "-c", n.file}, cli.Streams{In: strings.NewReader(""), Out: io.Discard, Err: log})
	}()
	select {
	case <-log.seen:
	case <-ended:
		require.FailNow(t, "the node exited", log.text())
	}
	stop()
	require.Equal(t, 0, <-ended, log.text())
	require.NoDirExists(t, filepath.Join(n.dir, "data"))
}

// lineWriter is a log that signals when it contains a given text.
type lineWriter struct {
	wanted string
	seen   chan struct{} // closed when wanted has been written

	mu  sync.Mutex // guards buf
	buf bytes.Buffer
}

func (w *lineWriter) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	before := strings.Contains(w.buf.String(), w.wanted)
	n, err := w.buf.Write(p)
	if !before && strings.Contains(w.buf.String(), w.wanted) {
		close(w.seen)
	}
	return n, err
}

func (w *lineWriter) text() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.buf.String()
}

// readView reads the records of the cluster orders once.
func readView(ctx context.Context, store dcs.Store) (clusterview.View, error) {
	keys, err := record.NewKeys("service", "orders")
	if err != nil {
		return clusterview.View{}, err
	}
	records, err := clusterstate.Read(ctx, store, keys)
	if err != nil {
		return clusterview.View{}, err
	}
	return clusterview.Build("service", "orders", clusterstate.Reading{Cluster: records, At: time.Now()}), nil
}

// awaitView waits until the good function returns true for the cluster's view. The test fails if
// the node exits first.
func awaitView(t *testing.T, store dcs.Store, ended <-chan result, good func(clusterview.View) bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	news := store.Watch(ctx, "/service/orders/")
	for {
		select {
		case _, open := <-news:
			view, err := readView(ctx, store)
			if err == nil && good(view) {
				return
			}
			require.True(t, open, "timed out; last view: %+v", view)
		case got := <-ended:
			require.FailNow(t, "the node exited", got.err)
		}
	}
}

// serverProcesses returns the processes whose working directory is inside dir.
func serverProcesses(t *testing.T, dir string) []string {
	t.Helper()
	links, err := filepath.Glob("/proc/[0-9]*/cwd")
	require.NoError(t, err)
	return slices.DeleteFunc(links, func(link string) bool {
		cwd, err := os.Readlink(link)
		return err != nil || !strings.HasPrefix(cwd, dir)
	})
}
