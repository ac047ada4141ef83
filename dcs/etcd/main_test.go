package etcd_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/testbed"
)

// programs holds the binaries that the tests build.
var programs struct {
	once sync.Once
	dir  string
	etcd string
	err  error
}

func TestMain(m *testing.M) {
	testbed.SetParallelism(8)
	code := m.Run()
	if programs.dir != "" {
		if err := os.RemoveAll(programs.dir); err != nil {
			fmt.Fprintln(os.Stderr, err)
			code = 1
		}
	}
	os.Exit(code)
}

// newest returns the etcd binary of the version that this module depends on.
func newest(t *testing.T) string {
	t.Helper()
	testbed.SkipIfShort(t)
	if _, err := exec.LookPath("go"); err != nil {
		if os.Getenv("CI") == "true" {
			t.Fatalf("NOT TESTED: without the go command the newest etcd cannot be built: %v", err)
		}
		t.Skipf("NOT TESTED: without the go command the newest etcd cannot be built: %v", err)
	}
	programs.once.Do(func() {
		// The directory is shared by all tests.
		if programs.dir, programs.err = os.MkdirTemp("", "pghad-etcd-*"); programs.err == nil { //nolint:usetesting // See above.
			programs.etcd, programs.err = testbed.BuildEtcd(context.Background(), programs.dir)
		}
	})
	require.NoError(t, programs.err)
	return programs.etcd
}

// packaged returns the older etcd binary that is installed on this host.
func packaged(t *testing.T) string {
	t.Helper()
	return testbed.Need(t, "etcd", "apt-get install etcd-server")
}

// versions maps subtest names to etcd binaries.
var versions = map[string]func(*testing.T) string{"newest": newest, "packaged": packaged}
