package lifecycle_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/testbed"
)

const (
	repository = "../../../.."

	firstMajor = 15 // the version in the Debian image
	lastMajor  = 18
	// firstFailoverSlots is the first version whose logical slots can survive a failover.
	firstFailoverSlots = 17
	// defaultUnit runs the cluster that Debian's PostgreSQL package creates.
	defaultUnit = "postgresql@15-main"
)

// shell runs a script on the test's own host, with the arguments as $1, $2 and so on.
func shell(ctx context.Context, script string, args ...string) error {
	output, err := exec.CommandContext(ctx, "sh", append([]string{"-ec", script, "sh"}, args...)...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("%s: %w: %s", script, err, output)
	}
	return nil
}

// image is the root file system that all containers share.
type image struct {
	root    string
	cache   string // the repository's .cache directory, which every container mounts
	current string // the directory of the binaries under test, or empty
	release string // the directory of the binaries of an earlier release, or empty
	cgroup  string
}

// newStockImage unpacks the image of scripts/debian-image, which has PostgreSQL but not pghad.
func newStockImage(t *testing.T) *image {
	t.Helper()
	testbed.Need(t, "systemd-nspawn", "scripts/install-deps package")
	if !testbed.Isolated() {
		testbed.Skipf(t, "containers: %v", testbed.ErrNotIsolated)
	}
	require.FileExists(t, repository+"/.cache/debian.tar", "build it with: scripts/debian-image")
	cache, err := filepath.Abs(repository + "/.cache")
	require.NoError(t, err)
	cache, err = filepath.EvalSymlinks(cache) // the programs embed their real paths
	require.NoError(t, err)
	dir := testbed.Dir(t)
	i := &image{root: dir + "/root", cache: cache, cgroup: "/sys/fs/cgroup/" + filepath.Base(dir)}
	// The mounts are private to this process; see testbed.Isolate.
	require.NoError(t, shell(t.Context(), `mkdir "$1"; cd "$1"; tar -xf "$2/debian.tar" --numeric-owner
		rm -rf etc/systemd/system/timers.target.wants etc/systemd/system/getty.target.wants
		ln -s /dev/null etc/systemd/system/console-getty.service
		mount -t tmpfs tmpfs /run; test -e /sys/fs/cgroup/cgroup.procs || mount -t cgroup2 cgroup2 /sys/fs/cgroup
		mkdir "$3"`, i.root, i.cache, i.cgroup))
	t.Cleanup(func() {
		require.NoError(t, shell(context.WithoutCancel(t.Context()), `find "$1" -depth -type d -delete`, i.cgroup))
	})
	return i
}

// newImage returns a stock image with pghad, its unit and pgBackRest installed.
func newImage(t *testing.T, release string) *image {
	t.Helper()
	i := newStockImage(t)
	for _, name := range []string{"pgbackrest/unpacked", fmt.Sprintf("postgres/%d/installed", lastMajor)} {
		require.FileExists(t, filepath.Join(i.cache, name), "install it with: scripts/prove lifecycle")
	}
	dir := filepath.Dir(i.root)
	i.current, i.release = dir+"/current", release
	require.NoError(t, shell(t.Context(), `cd "$1"; CGO_ENABLED=0 go build -o "$2/" ./cmd/pghad ./cmd/pghad-guard`, repository, i.current))
	if release != "" && !filepath.IsAbs(release) {
		i.release = buildRelease(t, dir+"/release", release)
	}
	// Debian's PostgreSQL binaries are replaced because their minor release can be too new for the
	// pg_upgrade in the cache. Debian's default cluster remains, and starts at boot.
	require.NoError(t, shell(t.Context(), `cp "$2/examples/pghad.service" "$1/lib/systemd/system"; cd "$1"
		rm -r "usr/lib/postgresql/$6"; ln -s "$5/postgres/$6" usr/lib/postgresql
		cp -r "$5/modules" usr/lib/pghad; chmod -R a+rX usr/lib/pghad
		cp "$3/pghad" "$3/pghad-guard" usr/bin; ln -sf "$5/pgbackrest/usr/bin/pgbackrest" usr/bin
		chroot . install -d -o postgres -g postgres -m 700 "$4" /var/log/pgbackrest`,
		i.root, repository, i.current, tablespaceDir, i.cache, strconv.Itoa(firstMajor)))
	require.NoError(t, os.WriteFile(i.root+"/etc/pgbackrest.conf", []byte(pgBackRestConfig), 0o644))
	return i
}

// buildRelease builds the binaries of a commit in dir, and returns dir.
func buildRelease(t *testing.T, dir, commit string) string {
	t.Helper()
	require.NoError(t, shell(t.Context(), `mkdir -p "$3"; git -C "$1" archive "$2" | tar -xC "$3"; cd "$3"
		CGO_ENABLED=0 go build -buildvcs=false -o ./ ./cmd/pghad ./cmd/pghad-guard`, repository, commit, dir))
	return dir
}

// pgBackRestConfig uses a repository that is mounted on all hosts.
const pgBackRestConfig = `[global]
repo1-path=/backup
repo1-retention-full=2
repo1-bundle=y
compress-type=lz4
start-fast=y
log-level-console=warn
[orders]
pg1-path=` + dataDir + "\n"

// containers is a site whose hosts are containers with systemd, connected to a bridge.
type containers struct {
	*image
	t      *testing.T
	dir    string
	bridge string
	subnet string
	hosts  int
}

// newContainers returns a site whose hosts get the addresses from 10.0.NUMBER.11 upward.
func newContainers(t *testing.T, i *image, number int) *containers {
	t.Helper()
	s := &containers{image: i, t: t, dir: testbed.Dir(t), bridge: fmt.Sprint("site", number), subnet: fmt.Sprintf("10.0.%d.", number)}
	require.NoError(t, shell(t.Context(), `ip link add "$1" address 02:00:00:00:00:01 type bridge; ip address add "$2" dev "$1"; ip link set "$1" up
		mkdir "$3"; chown --reference="$4" "$3"`, s.bridge, s.subnet+"1/24", s.archive(), i.root+"/var/lib/postgresql"))
	t.Cleanup(func() { require.NoError(t, shell(context.WithoutCancel(t.Context()), `ip link delete "$1"`, s.bridge)) })
	return s
}

func (s *containers) archive() string { return s.dir + "/backup" }

func (s *containers) binDir(major int) string {
	return fmt.Sprintf("/usr/lib/postgresql/%d/bin", major)
}

func (s *containers) newAddress() string {
	s.hosts++
	return s.subnet + strconv.Itoa(10+s.hosts)
}

func (s *containers) newMachine(address string) (machine, string) {
	address = cmp.Or(address, s.newAddress())
	m := &container{site: s, name: fmt.Sprintf("%s-%d", s.bridge, s.hosts), address: address}
	require.NoError(s.t, shell(s.t.Context(), `mkdir "$1" "$1.upper" "$1.work"
		mount -t overlay overlay -o "lowerdir=$2,upperdir=$1.upper,workdir=$1.work" "$1"
		echo "$3" >"$1/etc/hostname"; echo "127.0.0.1 localhost $3" >"$1/etc/hosts"`, m.path(""), s.root, m.name))
	s.t.Cleanup(func() { require.NoError(s.t, m.powerOff(context.WithoutCancel(s.t.Context()))) })
	require.NoError(s.t, m.connect(s.t.Context()))
	require.NoError(s.t, m.boot(s.t.Context()))
	require.NoError(s.t, m.run(s.t.Context(), "sh", "-ec", `systemctl is-active "$0"; pg_isready --host 127.0.0.1`, defaultUnit),
		"a new host must run Debian's default cluster")
	return m, address
}

// container is a host with systemd.
type container struct {
	site    *containers
	name    string
	address string
	nspawn  *exec.Cmd // nil after powerOff
	init    string    // the process ID of systemd
}

func (m *container) path(name string) string { return filepath.Join(m.site.dir, m.name, name) }
func (m *container) cgroup() string          { return filepath.Join(m.site.cgroup, m.name) }

// assign sets the address of the host. The MAC address is derived from the IP address, so that no
// ARP cache refers to a host that was replaced.
func (m *container) assign(ctx context.Context) error {
	return shell(ctx, `ip -n "$1" address flush dev eth0; ip -n "$1" link set eth0 address "$(printf 02:00:00:00:01:%02x "${2##*.}")" up
		ip -n "$1" address add "$2/24" dev eth0`, m.name, m.address)
}

// move gives the host a new address.
func (m *container) move(ctx context.Context) error {
	m.address = m.site.newAddress()
	return m.assign(ctx)
}

// connect creates the network namespace of the host and connects it to the bridge.
func (m *container) connect(ctx context.Context) error {
	err := shell(ctx, `ip netns add "$1"; ip link add "$1" type veth peer name eth0 netns "$1"
		ip link set "$1" master "$2" up; ip -n "$1" link set lo up`, m.name, m.site.bridge)
	return errors.Join(err, m.assign(ctx))
}

// boot starts the container in a new control group. If the test dies, SIGTERM makes systemd-nspawn
// shut the container down. SIGKILL would leave it running.
func (m *container) boot(ctx context.Context) error {
	if err := shell(ctx, `test ! -e "$1" || find "$1" -depth -type d -delete; mkdir "$1"`, m.cgroup()); err != nil {
		return err
	}
	m.nspawn = exec.Command("sh", "-ec", `echo $$ >"$0/cgroup.procs"; exec setpriv --pdeathsig TERM systemd-nspawn "$@" >"$CONSOLE" 2>&1`, m.cgroup(),
		"--quiet", "--boot", "--register=no", "--keep-unit", "--console=read-only", "--link-journal=no", "--machine="+m.name, "--directory="+m.path(""),
		"--network-namespace-path=/run/netns/"+m.name, "--bind="+m.site.archive()+":/backup", "--bind-ro="+m.site.cache)
	m.nspawn.Env = append(os.Environ(), "CONSOLE="+m.path("")+".console", "SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1")
	if err := m.nspawn.Start(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	return testbed.Until(ctx, pollInterval, m.name+" to boot", func(ctx context.Context) error {
		pid, err := os.ReadFile(m.cgroup() + "/payload/init.scope/cgroup.procs")
		if err != nil || len(pid) == 0 {
			console, _ := os.ReadFile(m.path("") + ".console")
			return fmt.Errorf("systemd is not running: %s", console)
		}
		m.init = strings.Fields(string(pid))[0]
		return m.run(ctx, "systemctl", "is-active", "multi-user.target")
	})
}

// awaitShutdown waits until the host has shut down. It keeps its disk and can boot again.
func (m *container) awaitShutdown(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	if err := shell(ctx, `while grep -q 'populated 1' "$1/cgroup.events"; do sleep 0.1; done`, m.cgroup()); err != nil {
		return err
	}
	return m.nspawn.Wait()
}

// cutPower kills the processes of the host. It keeps its disk and can boot again.
func (m *container) cutPower(ctx context.Context) error {
	err := shell(ctx, `echo 1 >"$1/cgroup.kill"; while grep -q 'populated 1' "$1/cgroup.events"; do sleep 0.1; done`, m.cgroup())
	_ = m.nspawn.Wait() // it was killed
	return err
}

func (m *container) command(ctx context.Context, args ...string) *exec.Cmd {
	enter := []string{"--target", m.init, "--mount", "--uts", "--ipc", "--net", "--pid", "--cgroup", "env", "--chdir=/root", "-i", "PATH=/usr/sbin:/usr/bin", "HOME=/root", "LC_ALL=C.UTF-8"}
	return exec.CommandContext(ctx, "nsenter", append(enter, args...)...)
}

func (m *container) run(ctx context.Context, args ...string) error {
	if output, err := m.command(ctx, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%v: %w: %s", args, err, output)
	}
	return nil
}

func (m *container) startAgent(ctx context.Context) error {
	return m.run(ctx, "systemctl", "start", "pghad")
}

func (m *container) stopAgent(ctx context.Context) error {
	return m.run(ctx, "systemctl", "stop", "pghad")
}

// powerOff disconnects the host, kills its processes and deletes its disk.
func (m *container) powerOff(ctx context.Context) error {
	if m.nspawn == nil {
		return nil
	}
	err := shell(ctx, `ip link delete "$1"; echo 1 >"$2/cgroup.kill"
		while grep -q 'populated 1' "$2/cgroup.events"; do sleep 0.1; done
		ip netns delete "$1"; umount --lazy "$3"; rm -rf "$3.upper"`, m.name, m.cgroup(), m.path(""))
	_ = m.nspawn.Wait() // it was killed
	m.nspawn = nil
	return err
}

func (m *container) log(ctx context.Context) ([]byte, error) {
	return m.command(ctx, "journalctl", "--no-pager", "--output=short-precise", "--unit=pghad").CombinedOutput()
}

// installPostgres installs a major version in the directory that Debian's packages use.
func (m *container) installPostgres(major int) error {
	err := os.Symlink(fmt.Sprintf("%s/postgres/%d", m.site.cache, major), m.path(fmt.Sprint("/usr/lib/postgresql/", major)))
	if errors.Is(err, os.ErrExist) {
		return nil
	}
	return err
}

// installPghad replaces the binaries with those in dir, as a package manager does.
func (m *container) installPghad(ctx context.Context, dir string) error {
	return shell(ctx, `install "$1/pghad" "$1/pghad-guard" "$2"`, dir, m.path("/usr/bin"))
}
