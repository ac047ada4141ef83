package setup

import (
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/testbed"
)

// fakeSystemctl stops the server only if the server's own unit is named. The real systemctl returns
// while the server is still running if only postgresql.service is named.
const fakeSystemctl = `#!/bin/sh
cd "$(dirname "$0")"
echo "$@" >>calls
case "$*" in *--now*postgresql@15-main*)
  pid=$(cat main-pid) || exit 0
  kill "$pid"
  while kill -0 "$pid"; do sleep 0.01; done
esac
`

func TestStopDebianServer(t *testing.T) {
	for name, test := range map[string]struct {
		unmanaged bool // the server was started without systemd
		portTaken bool // another process keeps the port
		userData  bool
		want      error
	}{
		"default server":          {},
		"started without systemd": {unmanaged: true, want: errRunning},
		"port stays in use":       {portTaken: true, want: syscall.EADDRINUSE},
		"user data":               {userData: true},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
			port, pid := startFakeServer(t, dir, test.portTaken)
			files := map[string]string{
				"15/main/postgresql.conf": "", ".s.PGSQL." + port + ".lock": pid + "\n", "main-pid": pid,
				"systemctl": fakeSystemctl, "psql": "#!/bin/sh\necho 0\n",
			}
			if test.unmanaged {
				delete(files, "main-pid")
			}
			if test.userData {
				files["psql"] = "#!/bin/sh\necho 1\n"
			}
			require.NoError(t, os.MkdirAll(filepath.Join(dir, "15/main"), 0o700))
			for file, content := range files {
				require.NoError(t, os.WriteFile(filepath.Join(dir, file), []byte(content), 0o700))
			}

			stopped, err := Place{}.stopDebianServer(t.Context(), dir, dir, port)
			if test.userData {
				require.Error(t, err)
				require.NoFileExists(t, filepath.Join(dir, "calls"))
				return
			}
			require.ErrorIs(t, err, test.want)
			require.Equal(t, test.want == nil, stopped)
			calls, err := os.ReadFile(filepath.Join(dir, "calls"))
			require.NoError(t, err)
			require.Regexp(t, `disable .*postgresql\.service`, string(calls), "the server must not start at boot")
		})
	}
}

// TestDisableDebianServer verifies that a stopped server is disabled if, and only if, it would take
// the port at the next boot and no other server is affected.
func TestDisableDebianServer(t *testing.T) {
	const systemctl = `#!/bin/sh
cd "$(dirname "$0")"
case $1 in
  is-enabled) grep -qxF "$2" enabled && echo enabled || echo indirect ;;
  is-active) cat active ;;
  list-*) ;;
  *) echo "$@" >>calls ;;
esac
`
	const all, own = "postgresql.service", "postgresql@15-main.service"
	for name, test := range map[string]struct {
		enabled, mode, active    string
		otherPort, second, inUse bool
		want                     string // the unit to disable
		refused                  bool
	}{
		"enabled":                   {enabled: all, mode: "# manual: no\nauto\n", want: all},
		"no start mode":             {enabled: all, want: all},
		"disabled":                  {mode: "auto"},
		"manual":                    {enabled: all, mode: "manual"},
		"manual, but unit enabled":  {enabled: own, mode: "manual", want: own},
		"another port":              {enabled: all, otherPort: true},
		"port set in another file":  {enabled: all, active: "active"},
		"second server":             {enabled: all, second: true, refused: true},
		"running with other socket": {enabled: all, inUse: true, refused: true},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
			listener, err := net.Listen("tcp", testbed.FreeAddress(t))
			require.NoError(t, err)
			t.Cleanup(func() { _ = listener.Close() })
			_, port, err := net.SplitHostPort(listener.Addr().String())
			require.NoError(t, err)
			if !test.inUse {
				require.NoError(t, listener.Close())
			}
			files := map[string]string{
				"systemctl": systemctl, "enabled": test.enabled + "\n", "active": test.active, "calls": "",
				"15/main/start.conf": test.mode, "15/main/postgresql.conf": "port = " + port + "\t# comment\n#port = 1\n",
			}
			if test.otherPort {
				files["15/main/postgresql.conf"] += "port = '1'\n"
			}
			if test.second {
				files["15/other/postgresql.conf"] = "port = 1\n"
			}
			for file, content := range files {
				require.NoError(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, file)), 0o700))
				require.NoError(t, os.WriteFile(filepath.Join(dir, file), []byte(content), 0o700))
			}

			units, err := Place{}.disableDebianServer(t.Context(), dir, port)
			require.Equal(t, test.refused, err != nil, err)
			require.Equal(t, test.want, strings.Join(units, " "))
			calls, err := os.ReadFile(filepath.Join(dir, "calls"))
			require.NoError(t, err)
			require.Equal(t, test.want, strings.TrimSpace(strings.TrimPrefix(string(calls), "disable")))
		})
	}
}

// startFakeServer starts a process that holds a free TCP port and the corresponding Unix socket in
// dir. If sharePort is true, the port stays in use after the process has exited.
func startFakeServer(t *testing.T, dir string, sharePort bool) (port, pid string) {
	t.Helper()
	tcp, err := net.ListenTCP("tcp", net.TCPAddrFromAddrPort(netip.MustParseAddrPort(testbed.FreeAddress(t))))
	require.NoError(t, err)
	_, port, err = net.SplitHostPort(tcp.Addr().String())
	require.NoError(t, err)
	socket, err := net.ListenUnix("unix", &net.UnixAddr{Name: filepath.Join(dir, ".s.PGSQL."+port)})
	require.NoError(t, err)
	file, err := tcp.File()
	require.NoError(t, err)
	server := exec.CommandContext(t.Context(), "sleep", "600")
	server.ExtraFiles = []*os.File{file}
	require.NoError(t, server.Start())
	require.NoError(t, file.Close())
	if !sharePort {
		require.NoError(t, tcp.Close())
	}
	exited := make(chan error)
	go func() { exited <- server.Wait() }()
	t.Cleanup(func() {
		require.Error(t, <-exited, "a signal ends the process")
		_, _ = tcp.Close(), socket.Close() // The port may already be closed.
	})
	return port, strconv.Itoa(server.Process.Pid)
}
