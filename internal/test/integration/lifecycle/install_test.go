package lifecycle_test

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// stopDefaultCluster is the command that docs/manual-setup.md gives for hosts that are set up
// without init or join.
const stopDefaultCluster = "systemctl disable --now postgresql && systemctl stop 'postgresql@*'"

// TestInstallation runs the installation commands of docs/install.md and README.md on stock Debian
// hosts, as a user with sudo at a terminal. It then restores the store from a snapshot, adds a
// fourth node, reboots the first three, and writes through a failover.
//
// Each test in this file has its own process, because they all use the addresses in README.md.
func TestInstallation(t *testing.T) {
	prove.Only(t, "package")
	if testbed.Delegate(t) {
		return
	}
	c := newStockCluster(t)
	for range 3 {
		c.nodes = append(c.nodes, c.newPackagedHost())
	}
	first := c.nodes[0]
	c.must(c.nodes[1], "systemctl", "stop", defaultUnit) // It is still enabled, but must not return after the reboot.
	for _, line := range documentedCommands(t, "README.md", "## Creating a cluster") {
		c.enter(first, line)
	}
	c.awaitHealthy()
	for _, n := range c.nodes {
		got := c.must(n, asAdmin(`cd / && sudo -u postgres pghad psql -- -Atc 'SELECT current_user, pg_is_in_recovery()'`)...)
		c.equal("postgres|f", got)
	}

	c.restoreStore(first)

	rebooted := slices.Clone(c.nodes)
	fourth := c.newPackagedHost()
	printed := c.must(first, asAdmin("sudo pghad bundle db4="+fourth.address)...)
	c.enter(first, printed[strings.LastIndexByte(printed, '\n')+1:])
	c.nodes = append(c.nodes, fourth)
	c.awaitHealthy()
	for _, n := range c.nodes {
		c.equal("", c.must(n, "find", "/home", "/root", "-name", "*.bundle"))
	}

	c.reboot(rebooted...)
	c.awaitHealthy()
	for _, n := range c.nodes {
		c.equal("inactive", c.must(n, "systemctl", "show", "--value", "--property=ActiveState", defaultUnit))
		c.must(n, "systemctl", "is-enabled", "pghad")
	}

	primary := c.primary()
	application := c.pick(primary)
	url := c.must(application, asAdmin("sudo pghad dsn --url --driver libpq")...)
	psql := func(statement string) []string { return asAdmin(fmt.Sprintf("psql '%s' -Atc '%s'", url, statement)) }
	c.must(application, psql("INSERT INTO first VALUES (1)")...)
	c.destroy(primary)
	c.until("a write after the failover", func() error {
		// An attempt that reports an error may have committed.
		_, err := c.try(application, psql("INSERT INTO first SELECT 2 EXCEPT SELECT id FROM first")...)
		return err
	})
	c.equal("1\n2", c.must(application, psql("SELECT id FROM first ORDER BY id")...))
}

// restoreStore deletes the data of every store member, and restores a snapshot as root.
func (c *cluster) restoreStore(on *node) {
	c.t.Helper()
	c.must(on, asPostgres("pghad store snapshot /tmp/store.db")...)
	for _, n := range c.primaryLast() {
		c.stop(n)
	}
	for _, n := range c.nodes {
		c.must(n, "rm", "-r", dataDir+".etcd")
	}
	c.must(on, "systemctl", "start", "--no-block", "pghad")
	c.enter(on, "sudo pghad store restore --yes /tmp/store.db")
	c.start(c.others(on)...)
	c.awaitHealthy()
}

// singleNode configures a node with the embedded etcd, without `pghad init`.
const singleNode = `cluster: orders
node: db1
bootstrap: true
single_node: true
dcs:
  type: embedded
  endpoints: [http://127.0.0.1:2379]
  embedded:
    listen: http://127.0.0.1:2379
    members: {db1: http://127.0.0.1:2380}
postgres:
  data_dir: ` + dataDir + `
  socket_dir: /run/postgresql
  replication:
    password_file: /etc/replication-password
`

// TestPackage runs a node from the Debian package. It kills pghad, upgrades the package, applies
// the hardening settings, reboots, and removes the package.
func TestPackage(t *testing.T) {
	prove.Only(t, "package")
	if testbed.Delegate(t) {
		return
	}
	testbed.Need(t, "lintian", "scripts/install-deps package")
	c := newStockCluster(t)
	require.NoError(t, shell(t.Context(), `lintian --allow-root --fail-on error "$1"`, *debFlag))
	n := c.newPackagedHost()
	c.nodes = []*node{n}
	sh := func(script string) string { return c.must(n, "sh", "-ec", script) }
	sh("systemd-analyze verify pghad.service; man pghad-list >/dev/null")

	sh(stopDefaultCluster)
	c.check(os.WriteFile(n.path(configFile), []byte(singleNode), 0o644))
	sh("echo secret | install -m 600 -o postgres /dev/stdin /etc/replication-password")
	c.must(n, asPostgres("pghad check")...)
	sh("systemctl enable --now pghad")
	c.primary()

	startTime := append(asPostgres("psql -h /run/postgresql -Atc"), "SELECT pg_postmaster_start_time()")
	started := c.must(n, startTime...)
	sh("systemctl reload pghad")
	c.equal(started, c.must(n, startTime...))

	sh("systemctl kill --kill-whom=main --signal=KILL pghad")
	c.until("systemd to restart pghad", func() error {
		_, err := c.try(n, "sh", "-ec", `test "$(systemctl show --value --property=NRestarts pghad)" = 1; systemctl is-active pghad`)
		return err
	})
	c.primary()
	c.equal(started, c.must(n, startTime...))

	sh(`dpkg-deb -R /home/admin/pghad_*.deb next; sed -i 's/^Version: .*/&+next/' next/DEBIAN/control; dpkg-deb -Znone -b next /next.deb`)
	require.Contains(t, sh("apt-get -qq install /next.deb"), "systemctl restart pghad")
	c.equal(started, c.must(n, startTime...))

	const showPID = "systemctl show --value --property=MainPID pghad"
	pid := sh(showPID)
	sh("echo 'tags: {nosync:true}' >>" + configFile)
	require.Contains(t, sh("if apt-get -qq reinstall /next.deb 2>&1; then exit 1; fi"), ":8: tags: ")
	c.equal(pid, sh(showPID))
	c.equal(started, c.must(n, startTime...))
	sh("sed -i '$d' " + configFile)
	require.Contains(t, sh("dpkg --configure pghad"), "systemctl restart pghad")

	// The check uses the variables of the service.
	sh(`sed -i /^node:/d ` + configFile + `; mkdir -p /etc/systemd/system/pghad.service.d
		printf '[Service]\nEnvironment=PGHAD_NODE=db1\n' >/etc/systemd/system/pghad.service.d/node.conf
		systemctl daemon-reload; systemctl restart pghad`)
	require.Contains(t, sh("dpkg --install /next.deb"), "systemctl restart pghad")
	sh("echo 'node: db1' >>" + configFile)

	sh(`install -D -m 644 /usr/share/doc/pghad/examples/pghad-hardening.conf /etc/systemd/system/pghad.service.d/hardening.conf
		systemctl daemon-reload; systemctl restart pghad`)
	c.primary()
	c.reboot(n)
	c.primary()

	sh("apt-get -qq purge pghad; ! systemctl cat pghad")
	require.FileExists(t, n.path(configFile))
	require.FileExists(t, n.path(dataDir+"/PG_VERSION"))
	require.NoFileExists(t, n.path(dataDir+"/postmaster.pid"))
}

// newStockCluster returns a cluster without hosts. Its hosts will have the user admin, who may use
// sudo and SSH without a password, and who has downloaded the package and its checksum.
func newStockCluster(t *testing.T) *cluster {
	t.Helper()
	if *debFlag == "" {
		testbed.Skipf(t, "-deb is not set; run the test with: make prove PART=package")
	}
	i := newStockImage(t)
	require.NoError(t, shell(t.Context(), `chroot "$1" useradd --create-home --shell /bin/bash admin
		echo 'admin ALL=(ALL) NOPASSWD: ALL' >"$1/etc/sudoers.d/admin"
		cp "$2" "$1/home/admin"; cd "$1/home/admin"; sha256sum *.deb >SHA256SUMS
		mkdir -m 700 .ssh; chroot "$1" ssh-keygen -q -t ed25519 -N '' -f /home/admin/.ssh/id_ed25519
		cp .ssh/id_ed25519.pub .ssh/authorized_keys; sed 's/^/* /' "$1/etc/ssh/ssh_host_ed25519_key.pub" >.ssh/known_hosts
		chroot "$1" chown -R admin: /home/admin`, i.root, *debFlag))
	return newCluster(t, newContainers(t, i, 0), 0)
}

// newPackagedHost starts a host and installs the package with the commands in docs/install.md.
func (c *cluster) newPackagedHost() *node {
	c.t.Helper()
	n := c.newHost(c.newName(), "")
	for _, line := range documentedCommands(c.t, "docs/install.md", "## Installing the package") {
		c.enter(n, strings.ReplaceAll(line, "amd64", runtime.GOARCH))
	}
	c.must(n, "systemctl", "is-active", defaultUnit)
	return n
}

// documentedCommands returns the lines of the first code block in a section of a document.
func documentedCommands(t *testing.T, document, heading string) []string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(repository, document))
	require.NoError(t, err)
	_, section, _ := strings.Cut(string(text), "\n"+heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	_, block, _ := strings.Cut(section, "\n```\n")
	block, _, found := strings.Cut(block, "\n```\n")
	require.True(t, found, "%s has no code block under %q", document, heading)
	return strings.Split(block, "\n")
}

// asAdmin runs a command line in a login shell of the user admin.
func asAdmin(line string) []string { return []string{"runuser", "--login", "admin", "--command", line} }

// enter runs a command line as the user admin, at a terminal. The user answers "y", which confirms
// apt's prompt and makes a command fail if it prompts for a value.
func (c *cluster) enter(n *node, line string) {
	c.t.Helper()
	c.must(n, "sh", "-c", `echo y | runuser --login admin --pty --command "stty rows 50 columns 200; $0"`, line)
}

// reboot shuts down all the hosts, and then boots them one at a time.
func (c *cluster) reboot(nodes ...*node) {
	c.t.Helper()
	var hosts []*container
	for _, n := range nodes {
		m, _ := n.machine.(*container) // only containers are rebooted
		hosts = append(hosts, m)
		c.must(n, "systemctl", "poweroff")
	}
	for _, m := range hosts {
		c.check(m.awaitShutdown(c.t.Context()))
	}
	c.boot(nodes...)
}

// equal fails the test unless the last command printed the expected output.
func (c *cluster) equal(want, got string) {
	c.t.Helper()
	if got != want {
		c.check(fmt.Errorf("the command printed %q instead of %q", got, want))
	}
}
