package lifecycle_test

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

const (
	decoyDir     = "/var/lib/postgresql/decoy"
	wrappersDir  = "/var/lib/postgresql/bin"
	decoyOptions = " --data-dir " + decoyDir + " --bin-dir " + wrappersDir
)

// sudoCommands lists the commands for a running node. The cluster refuses those that would disrupt it.
var sudoCommands = []string{
	"list", "topology", "why", "history", "show-config", "check", "check --archive", "report", "install-module", "dsn --url", "psql -- -c SELECT", "wait --timeout 1s",
	"edit-config --yes --pg work_mem=$$kB", "switchover --yes --to db1", "failover --yes", "restart --yes --pending", "reload db2",
	"reinit --yes db1", "remove --yes db2", "maintenance enable", "maintenance disable", "promote-cluster --yes", "demote-cluster --yes",
	"rebuild-records --yes", "forget --yes", "store members", "store repair --yes", "store snapshot store.db", "store restore --yes store.db",
	"restore --yes --latest", "restore --yes --undo", "restore --yes --finish", "upgrade --check", "upgrade --yes --to 18", "restore --yes --immediate",
	"upgrade --yes", "upgrade --yes --undo", "open " + decoyDir + " -- psql -c SELECT",
	"migrate --from-patroni /etc/patroni.yml", "migrate --undo", "leave --yes", "rotate passwords --bundles 1", "rotate certificates --bundles 2",
	"rotate ca --bundles 3", "rotate all --ssh --bundles 4", "readdress db1=10.0.0.41", "bundle db1", "join --timeout 5s db1.bundle",
	"site add west --hosts 10.0.0.51 --bundles 5", "site export --bundles 6", "site import 6/orders.site", "site remove --yes --bundles 7",
}

// sudoSetupCommands lists the commands that remove the node and create it again.
var sudoSetupCommands = []string{
	"reset --yes", "join --timeout 1s /root/db1.bundle" + decoyOptions,
	"reset --yes", "init --existing --check --cluster other --nodes db1=10.0.0.11,x=10.0.0.31,y=10.0.0.32" + decoyOptions,
	"init --cluster other --nodes db1=10.0.0.11,x=10.0.0.31,y=10.0.0.32" + decoyOptions,
}

// plantings are scripts that replace parts of the decoy directories with links to /private.
var plantings = []string{
	// Commands get furthest if only the optional files are links.
	`for f in state.json restore.log upgrade.log postgresql.log; do ln -sf /private/decoy.pghad/$f decoy.pghad/$f; done
	 ln -s /private/decoy/postgresql.conf decoy/more.conf; sed -i "1i include_if_exists 'more.conf'" decoy/postgresql.conf`,
	`for f in decoy/* decoy.pghad/* decoy.etcd/*; do rm -r $f; ln -s /private/$f $f; done`,
	`for f in decoy decoy.pghad decoy.etcd; do rm -r $f; ln -s /private/$f $f; done`,
}

func TestSudoCommandsAreCovered(t *testing.T) {
	t.Parallel()
	pages, err := filepath.Glob(repository + "/docs/*.md")
	require.NoError(t, err)
	require.NotEmpty(t, pages)
	for _, page := range append(pages, repository+"/README.md") {
		text, err := os.ReadFile(page)
		require.NoError(t, err)
		for _, match := range regexp.MustCompile(`sudo pghad ((?:(?:store|rotate|maintenance) )?[a-z-]+)`).FindAllStringSubmatch(string(text), -1) {
			covers := func(command string) bool { return strings.HasPrefix(command, match[1]) }
			require.True(t, slices.ContainsFunc(slices.Concat(sudoCommands, sudoSetupCommands), covers), "%s: add %q to sudoCommands", page, match[1])
		}
	}
}

// TestSudoDistrustsPostgres runs every command as root on a node whose configuration names decoy
// directories and programs of the user postgres. The links in those directories lead to a directory
// that only root can enter, so any access there is root's.
func TestSudoDistrustsPostgres(t *testing.T) {
	prove.Only(t, "manual")
	if testbed.Delegate(t) {
		return
	}
	o := newOperator(t)
	db1, _, _ := o.createCluster()
	o.must(db1, "sh", "-ec", `cd /var/lib/postgresql; pghad bundle db1 --bundles /root; mkdir -m 700 /private; mkdir bin; : >ran
		for f in "" .pghad .etcd; do cp -r orders$f /private/decoy$f; done; rm /private/decoy/postmaster.pid
		for f in /usr/lib/postgresql/15/bin/*; do printf '#!/bin/sh\necho $(id -run) $(id -un) $0 >>/var/lib/postgresql/ran\nexec %s "$@"\n' $f >bin/${f##*/}; done
		chmod 755 bin/*; chown -R postgres: bin ran; cp -r /private template; chown -R postgres: template
		printf 'scope: old\nname: db1\npostgresql: {data_dir: %s, bin_dir: %s}\n' $0 $1 >/etc/patroni.yml`, decoyDir, wrappersDir)
	o.editFile(db1, "data_dir: "+dataDir, "data_dir: "+decoyDir+"\n  bin_dir: "+wrappersDir+"\n  archive: {command: 'true'}")
	o.editFile(db1, "\napi:", "\nbackup: {command: [/bin/true, '{dir}'], restore_command: 'cp %f %p'}\napi:")
	accessed := watchTree(t, db1.path("/private"))
	plant := func(script string) {
		o.must(db1, append(asPostgres("sh -ec"), "cd; rm -rf decoy*; cp -a template/* .; "+script)...)
		o.must(db1, "cat", decoyDir+".pghad/state.json")
		require.True(t, accessed(), "the test must notice when root follows a link")
	}
	var problems []error
	programs := 0
	run := func(dir int, command string) {
		output, _ := o.try(db1, "sh", "-c", fmt.Sprintf("mkdir -p /root/%d; cd /root/%[1]d; : >/var/lib/postgresql/ran; pghad %s 2>&1; true", dir, command))
		require.NotRegexp(t, `see pghad [a-z -]*--help`, output, command)
		ran := o.must(db1, "cat", "/var/lib/postgresql/ran")
		if programs += strings.Count(ran, "postgres postgres"); strings.Contains(ran, "root") {
			problems = append(problems, fmt.Errorf("pghad %s ran a program of postgres as root", command))
		}
		if accessed() {
			problems = append(problems, fmt.Errorf("pghad %s followed a link as root", command))
		}
	}
	for i, script := range plantings {
		plant(script)
		for _, command := range sudoCommands {
			run(i, command)
		}
	}
	for i, script := range plantings {
		for _, command := range sudoSetupCommands {
			plant(script)
			run(i, command)
		}
	}
	require.NoError(t, errors.Join(problems...))
	require.Positive(t, programs, "the commands must have used the programs of postgres")
}

// watchTree returns a function that reports whether any file below dir was opened, created or
// changed since its last call.
func watchTree(t *testing.T, dir string) func() bool {
	t.Helper()
	events, err := unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, unix.Close(events)) })
	require.NoError(t, filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.IsDir() {
			_, err = unix.InotifyAddWatch(events, path, unix.IN_ALL_EVENTS)
		}
		return err
	}))
	drain := func() (found bool) {
		for buffer := make([]byte, 1<<16); ; found = true {
			if _, err := unix.Read(events, buffer); err != nil {
				require.ErrorIs(t, err, unix.EAGAIN)
				return found
			}
		}
	}
	drain()
	return drain
}
