package zk_test

import (
	"context"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs/zk"
	"github.com/pghad/pghad/internal/test/testbed"
)

// longSessions makes a server grant every session at least a minute. Without it, a delay of less
// than 3 s on a busy host breaks the connection that serves a store's calls outside of sessions.
const longSessions = "minSessionTimeout=60000"

// slowDial is a dial timeout that allows for a handshake with a slow server.
const slowDial = 20 * time.Second

// common is the server shared by all tests that do not disrupt it, because starting one takes
// seconds of CPU time.
var common struct {
	once   sync.Once
	dir    string
	server *testbed.ZooKeeperServer
	err    error
}

func TestMain(m *testing.M) {
	testbed.SetParallelism(4)
	code := m.Run()
	if common.dir != "" {
		if err := stopSharedServer(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			code = 1
		}
	}
	os.Exit(code)
}

func stopSharedServer() error {
	if common.server != nil {
		if err := common.server.Kill(); err != nil {
			return err
		}
	}
	return os.RemoveAll(common.dir)
}

// sharedServerConfig returns a configuration for the shared server, with a separate chroot for the
// test.
func sharedServerConfig(t *testing.T) zk.Config {
	t.Helper()
	testbed.Need(t, "java", "apt-get install zookeeper")
	common.once.Do(func() {
		if common.dir, common.err = os.MkdirTemp("", "pghad-zk-*"); common.err != nil { //nolint:usetesting // The directory is shared by all tests.
			return
		}
		if common.server, common.err = testbed.NewZooKeeperServer(testbed.ZooKeeperConfig{Dir: common.dir, Settings: []string{longSessions}}); common.err == nil {
			common.err = common.server.Start(context.Background())
		}
	})
	require.NoError(t, common.err)
	return zk.Config{Servers: []string{common.server.Address()}, Chroot: "/" + strings.ReplaceAll(t.Name(), "/", "-"), DialTimeout: slowDial}
}
