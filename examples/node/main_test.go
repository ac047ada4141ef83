package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs/etcd"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/test/testbed"
)

// TestNodes verifies that three nodes form a cluster and that another node takes over when the
// primary stops.
func TestNodes(t *testing.T) {
	t.Parallel()
	testbed.NeedPostgres(t)
	testbed.ProvideModule(t)
	endpoint, dir := testbed.StartEtcd(t).Endpoints()[0], testbed.Dir(t)
	ports, err := testbed.FreePorts(3)
	require.NoError(t, err)
	account, err := testbed.ServerAccount()
	require.NoError(t, err)
	passwordFile := filepath.Join(dir, "password")
	require.NoError(t, os.WriteFile(passwordFile, []byte("test\n"), 0o600))
	ended, stop, text := map[int]chan error{}, map[int]context.CancelFunc{}, []string{}
	for i, port := range ports {
		home := filepath.Join(dir, strconv.Itoa(i))
		require.NoError(t, account.MakeDir(home))
		n := node{name: string(rune('a' + i)), dir: home, etcd: endpoint, passwordFile: passwordFile, port: port, create: i == 0}
		ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
		done := make(chan error, 1)
		ended[port], stop[port], text = done, cancel, append(text, strconv.Itoa(port))
		go func() { done <- n.run(ctx) }()
	}
	defer func() {
		for port, done := range ended {
			stop[port]()
			require.NoError(t, <-done)
		}
	}()
	address := fmt.Sprintf("host=%[1]s/0/state,%[1]s/1/state,%[1]s/2/state port=%s user=postgres target_session_attrs=read-write", dir, strings.Join(text, ","))
	// answer repeats a query on the primary until want accepts the result.
	answer := func(query string, want func(string) bool) (got string) {
		t.Helper()
		require.Eventually(t, func() bool {
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			defer cancel()
			conn, err := pgx.Connect(ctx, address)
			if err != nil {
				return false
			}
			defer conn.Close(context.WithoutCancel(ctx)) //nolint:errcheck // test cleanup
			return conn.QueryRow(ctx, query).Scan(&got) == nil && want(got)
		}, 2*time.Minute, 100*time.Millisecond, query)
		return got
	}
	store, err := etcd.Open(t.Context(), etcd.Config{Endpoints: []string{endpoint}})
	require.NoError(t, err)
	defer store.Close() //nolint:errcheck // test cleanup
	keys, err := record.NewKeys("service", "example")
	require.NoError(t, err)
	require.Eventually(t, func() bool {
		now, err := ha.ReadRecords(t.Context(), store, keys)
		return err == nil && now.Quorum.Value.K == 1 && len(now.Quorum.Value.Members) == 2
	}, 2*time.Minute, 100*time.Millisecond, "the quorum must reach k = 1 with two members, so that any two nodes can elect")
	first := answer("SELECT current_setting('port')", func(string) bool { return true })
	port, err := strconv.Atoi(first)
	require.NoError(t, err)
	stop[port]()
	require.NoError(t, <-ended[port])
	delete(ended, port)
	answer("SELECT current_setting('port')", func(now string) bool { return now != first })
}
