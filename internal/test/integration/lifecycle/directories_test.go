package lifecycle_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/testbed"
)

// directories is a site without systemd. Each host is a directory and a loopback address.
type directories struct {
	t       *testing.T
	dir     string
	binary  string
	account testbed.Account
	subnet  string
	hosts   int
	// versions has a link to each installed version. If it is empty, the hosts use the default binaries.
	versions string
	// archivePerVersion gives each major version its own archive, as pgBackRest does.
	archivePerVersion bool
}

func newDirectories(t *testing.T) *directories {
	t.Helper()
	testbed.NeedPostgres(t)
	d := &directories{t: t, dir: testbed.Dir(t), subnet: "127.77.0."}
	var err error
	d.account, err = testbed.ServerAccount()
	require.NoError(t, err)
	d.binary, err = testbed.Build(t.Context(), d.dir, "pghad")
	require.NoError(t, err)
	require.NoError(t, d.account.MakeDir(d.archive()))
	require.NoError(t, d.account.MakeDir(d.backups()))
	t.Cleanup(func() { require.NoError(t, testbed.Machine{Dir: d.dir}.Kill(context.WithoutCancel(t.Context()))) })
	return d
}

func (d *directories) archive() string { return filepath.Join(d.dir, "archive") }

// archiveOfServer returns the archive's directory for a shell command that runs in a data directory.
func (d *directories) archiveOfServer() string {
	if d.archivePerVersion {
		return d.archive() + "/$(cat PG_VERSION)"
	}
	return d.archive()
}

func (d *directories) binDir(major int) string {
	if d.versions == "" {
		return testbed.NeedPostgres(d.t)
	}
	return fmt.Sprintf("%s/%d/bin", d.versions, major)
}

// installPostgres makes a version from scripts/postgres-versions available to all hosts.
func (d *directories) installPostgres(major int) error {
	source, err := filepath.Abs(fmt.Sprint(cmp.Or(os.Getenv("POSTGRES_CACHE"), repository+"/.cache/postgres"), "/", major))
	if err != nil {
		return err
	}
	testbed.Need(d.t, source+"/bin/postgres", fmt.Sprint("scripts/postgres-versions --install ", major))
	d.versions = d.dir
	if err := os.Symlink(source, filepath.Dir(d.binDir(major))); !errors.Is(err, os.ErrExist) {
		return err
	}
	return nil
}

func (d *directories) newMachine(address string) (machine, string) {
	d.hosts++
	m := &directory{site: d, dir: filepath.Join(d.dir, fmt.Sprint("host", d.hosts))}
	for _, dir := range []string{"", "/etc", "/root"} {
		require.NoError(d.t, d.account.MakeDir(m.path(dir)))
	}
	if address == "" {
		address = fmt.Sprint(d.subnet, d.hosts)
	}
	return m, address
}

// directory is a host without systemd.
type directory struct {
	site  *directories
	dir   string
	agent *exec.Cmd
}

func (m *directory) path(name string) string { return filepath.Join(m.dir, name) }

// command supports only pghad itself.
func (m *directory) command(ctx context.Context, args ...string) *exec.Cmd {
	args = append([]string{args[1], "-c", m.path(configFile)}, args[2:]...)
	if args[0] == "init" || args[0] == "join" {
		args = append(args, "--data-dir", m.path("data"))
		if m.site.versions != "" {
			args = append(args, "--bin-dir", m.site.versions+"/{major}/bin")
		}
	}
	cmd := exec.CommandContext(ctx, m.site.binary, args...)
	cmd.Dir, cmd.Env = m.path("/root"), testbed.AgentEnv()
	return cmd
}

// startAgent runs the command that `pghad init` and `pghad join` print.
func (m *directory) startAgent(context.Context) error {
	if m.agent != nil {
		return nil
	}
	log, err := os.OpenFile(m.path("log"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	m.agent = m.site.account.Command(m.site.binary, "run", "-c", m.path(configFile))
	m.agent.Env, m.agent.Stderr = testbed.AgentEnv(), log
	return errors.Join(m.agent.Start(), log.Close())
}

func (m *directory) stopAgent(context.Context) error {
	agent := m.agent
	m.agent = nil
	return errors.Join(agent.Process.Signal(syscall.SIGTERM), agent.Wait())
}

func (m *directory) powerOff(ctx context.Context) error { return testbed.Machine{Dir: m.dir}.Kill(ctx) }

func (m *directory) log(context.Context) ([]byte, error) { return os.ReadFile(m.path("log")) }

func (m *directory) installPostgres(major int) error { return m.site.installPostgres(major) }
