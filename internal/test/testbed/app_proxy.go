package testbed

import (
	"context"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
)

// AppProxy is `pghad proxy` on a free port of localhost.
type AppProxy struct {
	*Server

	Address string
}

// NewAppProxy prepares a proxy without starting it. It creates dir, in which the proxy runs. caFile is
// empty if the agents do not use TLS.
func NewAppProxy(binary, dir string, agents []string, caFile string, flags ...string) (*AppProxy, error) {
	ports, err := FreePorts(1)
	if err != nil {
		return nil, err
	}
	p := &AppProxy{Address: "localhost:" + strconv.Itoa(ports[0])}
	p.Server = NewServer(ServerConfig{
		Name: "pghad proxy", Log: filepath.Join(dir, "proxy.log"),
		Command: func() (*exec.Cmd, error) {
			cmd := exec.Command(binary, "proxy", "--listen", p.Address, "--agents", strings.Join(agents, ",")) //nolint:gosec // the binary under test
			if caFile != "" {
				cmd.Args = append(cmd.Args, "--ca-file", caFile)
			}
			cmd.Args = append(cmd.Args, flags...)
			cmd.Dir = dir
			cmd.Env = append(os.Environ(), "STATE_DIRECTORY="+dir)
			return cmd, nil
		},
		Serves: func(ctx context.Context) error {
			conn, err := new(net.Dialer).DialContext(ctx, "tcp", p.Address)
			if err != nil {
				return err
			}
			return conn.Close()
		},
	})
	return p, os.Mkdir(dir, 0o700)
}

// Redirect replaces the default address in a URL from `pghad dsn --proxy`.
func (p *AppProxy) Redirect(url string) string {
	return strings.Replace(strings.TrimSpace(url), "localhost:6433", p.Address, 1)
}
