package demo_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// secretMark is a substring of every secret in TestSecretsDoNotLeak.
const secretMark = "sEcReTmArK"

// TestSecretsDoNotLeak verifies that no secret appears in logs, records, files, API responses,
// command output, process arguments or PostgreSQL's environment. The only exception is PostgreSQL's
// password file, which must be readable only by its owner.
func TestSecretsDoNotLeak(t *testing.T) {
	prove.OnlyExhaustive(t)
	testbed.NeedPostgres(t)
	testbed.NeedEtcd(t)
	dir := testbed.Dir(t)
	program := buildProgram(t)
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()
	etcd := testbed.StartEtcd(t)
	store := login(t, etcd, "store-"+secretMark)
	secrets := []string{
		"PGHAD_DCS_USERNAME=root", "PGHAD_DCS_PASSWORD=store-" + secretMark,
		"PGHAD_API_USERNAME=pghad", "PGHAD_API_PASSWORD=api-" + secretMark,
		"PGHAD_POSTGRES_REPLICATION_PASSWORD=replication-" + secretMark,
		`PGHAD_CALLBACKS_ON_START=[sh, -c, "env | grep ^PGHAD_; exit 1"]`, // The output of a failed callback is logged.
	}
	arguments := watchArguments(t)
	cluster, leader := testbed.StartCluster(t, testbed.ClusterConfig{
		Binary: program, Dir: dir, LogLevel: "debug", Env: secrets,
		Store:      &testbed.Store{Kind: testbed.StoreEtcd, Endpoints: etcd.Endpoints(), Username: "root", Password: "store-" + secretMark},
		Parameters: map[string]string{"shared_buffers": "32MB"},
	})

	var output strings.Builder
	for _, command := range [][]string{{"list"}, {"why"}, {"history"}, {"check"}, {"show-config"}, {"show-config", "--explain"}, {"nothing", "--x=" + "y"}} {
		out, err := cluster.Command(ctx, command[0], command[1:]...)
		fmt.Fprintln(&output, out, err)
	}
	require.Contains(t, output.String(), "[redacted]", "show-config must mark the secrets as redacted")
	output.WriteString(sendUnauthorized(ctx, t, store))
	require.NoError(t, cluster.KillNode(leader))
	_, err := cluster.AwaitLeader(ctx, leader)
	require.NoError(t, err)
	require.NoError(t, cluster.StartNode(leader))
	_, err = cluster.AwaitReady(ctx, quorum.ModeQuorum)
	require.NoError(t, err)
	for _, name := range cluster.Names() {
		postmaster, err := cluster.Postmaster(name)
		require.NoError(t, err)
		environment, err := os.ReadFile(fmt.Sprintf("/proc/%d/environ", postmaster))
		require.NoError(t, err)
		require.NotContains(t, string(environment), secretMark, "superusers can read PostgreSQL's environment")
	}
	require.NotContains(t, output.String(), secretMark)
	require.NotContains(t, arguments(), secretMark)
	kvs, err := store.Get(ctx, "", clientv3.WithPrefix())
	require.NoError(t, err)
	require.NotEmpty(t, kvs.Kvs)
	for _, kv := range kvs.Kvs {
		require.NotContains(t, string(kv.Key)+string(kv.Value), secretMark)
	}
	require.NoError(t, cluster.Kill())
	logs, err := cluster.Logs(leader)
	require.NoError(t, err)
	log, err := os.ReadFile(logs[0])
	require.NoError(t, err)
	require.Contains(t, string(log), "PGHAD_API_USERNAME=pghad", "the callback must have logged its environment")
	scanFiles(t, dir)
}

// login enables authentication in etcd and returns an authenticated client.
func login(t *testing.T, server *testbed.EtcdServer, password string) *clientv3.Client {
	t.Helper()
	open := func(config clientv3.Config) *clientv3.Client {
		config.Endpoints, config.DialTimeout = server.Endpoints(), time.Minute
		client, err := clientv3.New(config)
		require.NoError(t, err)
		t.Cleanup(func() { _ = client.Close() })
		return client
	}
	first := open(clientv3.Config{})
	_, err := first.UserAdd(t.Context(), "root", password)
	require.NoError(t, err)
	_, err = first.UserGrantRole(t.Context(), "root", "root")
	require.NoError(t, err)
	_, err = first.AuthEnable(t.Context())
	require.NoError(t, err)
	return open(clientv3.Config{Username: "root", Password: password})
}

// watchArguments samples the command lines of all processes until the returned function is called.
func watchArguments(t *testing.T) (seen func() string) {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	var (
		wait sync.WaitGroup
		all  = make(map[string]bool)
	)
	wait.Go(func() {
		for look := time.NewTicker(20 * time.Millisecond); ; {
			paths, _ := filepath.Glob("/proc/[0-9]*/cmdline")
			for _, path := range paths {
				if text, err := os.ReadFile(path); err == nil {
					all[string(bytes.ReplaceAll(text, []byte{0}, []byte{' '}))] = true
				}
			}
			select {
			case <-look.C:
			case <-ctx.Done():
				look.Stop()
				return
			}
		}
	})
	return func() string {
		stop()
		wait.Wait()
		var text strings.Builder
		for line := range all {
			text.WriteString(line + "\n")
		}
		require.Contains(t, text.String(), "pghad run -c")
		return text.String()
	}
}

// sendUnauthorized sends requests with wrong passwords to every node and returns the responses.
func sendUnauthorized(ctx context.Context, t *testing.T, store *clientv3.Client) string {
	t.Helper()
	var output strings.Builder
	members, err := store.Get(ctx, "/service/demo/members/", clientv3.WithPrefix())
	require.NoError(t, err)
	require.Len(t, members.Kvs, 3)
	for _, kv := range members.Kvs {
		_, rest, found := strings.Cut(string(kv.Value), `"api_url":"`)
		require.True(t, found)
		at, _, _ := strings.Cut(rest, `"`)
		output.Write(kv.Value)
		for _, password := range []string{"", "wrong", "api-" + secretMark[:5]} {
			request, err := http.NewRequestWithContext(ctx, http.MethodPost, at, strings.NewReader(`{"format":1}`))
			require.NoError(t, err)
			request.SetBasicAuth("pghad", password)
			answer, err := http.DefaultClient.Do(request)
			require.NoError(t, err)
			body, err := io.ReadAll(answer.Body)
			require.NoError(t, err)
			require.NoError(t, answer.Body.Close())
			require.NotEqual(t, http.StatusOK, answer.StatusCode)
			fmt.Fprintln(&output, answer.Status, answer.Header, string(body))
		}
	}
	return output.String()
}

// scanFiles searches all files of a cluster for secretMark.
func scanFiles(t *testing.T, dir string) {
	t.Helper()
	files := 0
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		data, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		files++
		switch {
		case !bytes.Contains(data, []byte(secretMark)):
		case entry.Name() == "passfile":
			require.Zero(t, info.Mode().Perm()&0o077, "%s must be readable only by its owner", path)
		default:
			require.Fail(t, "found a secret in "+path)
		}
		return nil
	})
	require.NoError(t, err)
	require.Greater(t, files, 2000, "expected three data directories and their logs")
}
