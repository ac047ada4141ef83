package pgctl_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/pg/pgctl"
)

// fullSegmentArgs are the initdb arguments for PostgreSQL's default WAL segment size of 16 MB.
func fullSegmentArgs() []string {
	return []string{"--encoding=UTF8", "--locale=C", "--data-checksums", "--no-sync"}
}

// usualInitArgs returns the initdb arguments of newNode. Creating and copying full WAL segments
// takes a third of this package's CPU time, so only `make prove` uses them throughout.
func usualInitArgs() []string {
	if prove.Enabled() {
		return fullSegmentArgs()
	}
	return append(fullSegmentArgs(), "--wal-segsize=1")
}

// fullSegments configures a node for a test that depends on the WAL segment size.
func fullSegments(cfg *pgctl.Config) { cfg.InitArgs = fullSegmentArgs() }

// withTemplates configures a node for a test that needs the template databases, which cachingInitdb
// drops. Any additional argument bypasses that cache.
func withTemplates(cfg *pgctl.Config) { cfg.InitArgs = append(cfg.InitArgs, "--no-clean") }

// cachingInitdb is an initdb that runs the real one once and then copies its result. It drops the
// template databases, which are two thirds of the files in every copy and clone. The format's
// arguments are the real program and the directory for the result.
const cachingInitdb = `#!/bin/sh
set -e
[ "$1" = -D ] || exec %[1]q "$@"
data=$2
shift 2
exec 9<%[2]q
flock 9
if [ ! -d %[2]q/data ]; then
	%[1]q -D %[2]q/new "$@"
	for name in template0 template1; do
		printf 'ALTER DATABASE %%s IS_TEMPLATE false\nDROP DATABASE %%s\n' $name $name
	done | %[2]q/postgres --single -D %[2]q/new -c exit_on_error=on postgres
	mv %[2]q/new %[2]q/data
fi
flock -u 9
cp -a %[2]q/data/. "$data"
`

// initCache is a directory with links to PostgreSQL's binaries and with cachingInitdb. TestMain
// removes it.
var initCache struct {
	once sync.Once
	dir  string
	err  error
}

func createInitCache(bin string) (err error) {
	if initCache.dir, err = os.MkdirTemp("", "pgctl-initdb"); err != nil {
		return err
	}
	programs, err := os.ReadDir(bin)
	errs := []error{err, os.Chmod(initCache.dir, 0o777)} // the server's user stores the result here
	for _, program := range programs {
		original, link := filepath.Join(bin, program.Name()), filepath.Join(initCache.dir, program.Name())
		if program.Name() == "initdb" {
			errs = append(errs, testbed.WriteExecutable(link, fmt.Appendf(nil, cachingInitdb, original, initCache.dir)))
		} else {
			errs = append(errs, os.Symlink(original, link))
		}
	}
	return errors.Join(errs...)
}

// initialize calls Init. Nodes named "a" with the default initdb arguments use cachingInitdb, so
// they all have the same system identifier.
func (n *node) initialize() {
	n.tb.Helper()
	bin := needPostgres(n.tb)
	if n.name != "a" || n.cfg.BinDir != bin || n.cfg.Superuser != "" || !slices.Equal(n.cfg.InitArgs, usualInitArgs()) {
		require.NoError(n.tb, n.Init(n.ctx()))
		return
	}
	initCache.once.Do(func() { initCache.err = createInitCache(bin) })
	require.NoError(n.tb, initCache.err)
	require.NoError(n.tb, n.Close())
	n.cfg.BinDir = initCache.dir
	n.open()
	require.NoError(n.tb, n.Init(n.ctx()))
	require.NoError(n.tb, n.Close())
	n.cfg.BinDir = bin
	n.open()
}
