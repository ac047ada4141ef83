package testbed

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/pghad/pghad/examples/haproxy"
	"github.com/pghad/pghad/internal/test/workload"
)

const haproxyInstall = "apt-get install haproxy"

// ErrNoHAProxy means that HAProxy is not installed.
var ErrNoHAProxy = errors.New("HAProxy is not installed; on Debian it is in the package haproxy: " + haproxyInstall)

// HAProxy is a load balancer in front of a cluster. It listens on loopback and uses the
// configuration in examples/haproxy.
type HAProxy struct {
	*Server

	Primary, Replica int // ports that route to the primary and to the replicas
	// CAFile, if it is set before Start, makes the health checks use TLS and verifies the agents.
	CAFile string

	servers  workload.Target
	apiPorts map[string]int
}

// NewHAProxy prepares an HAProxy without starting it. Its files are written to dir, which is
// created if necessary. apiPorts maps the names of the servers to the ports of their health checks.
func NewHAProxy(servers workload.Target, apiPorts map[string]int, dir string) (*HAProxy, error) {
	program, err := findHAProxy("/usr/sbin", "/usr/local/sbin")
	if err != nil {
		return nil, err
	}
	ports, err := FreePorts(2)
	if err != nil {
		return nil, err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("prepare HAProxy: %w", err)
	}
	h := &HAProxy{Primary: ports[0], Replica: ports[1], servers: servers, apiPorts: apiPorts}
	config := filepath.Join(dir, "haproxy.cfg")
	h.Server = NewServer(ServerConfig{
		Name: "HAProxy", Log: filepath.Join(dir, "haproxy.log"),
		Command: func() (*exec.Cmd, error) {
			if err := os.WriteFile(config, []byte(h.fill(haproxy.Config)), 0o600); err != nil {
				return nil, fmt.Errorf("prepare HAProxy: %w", err)
			}
			cmd := exec.Command(program, "-db", "-f", config) //nolint:gosec // a locally installed program
			cmd.Dir = "/"
			return cmd, nil
		},
		Serves: func(ctx context.Context) error {
			conn, err := new(net.Dialer).DialContext(ctx, "tcp", h.address())
			if err != nil {
				return err
			}
			return conn.Close()
		},
	})
	return h, nil
}

// StartHAProxy starts an HAProxy for a test and stops it at cleanup. It skips or fails the test
// like NeedHAProxy.
func StartHAProxy(tb TB, c *Cluster) *HAProxy {
	tb.Helper()
	NeedHAProxy(tb)
	h, err := NewHAProxy(c.Target(), c.APIPorts(), tb.TempDir())
	startFor(tb, "HAProxy", h, err)
	tb.Cleanup(func() {
		if tb.Failed() {
			tb.Logf("=== HAProxy\n%s", h.LogTail())
		}
	})
	return h
}

// NeedHAProxy skips the test if HAProxy is not installed, or fails it if CI=true.
func NeedHAProxy(tb TB) {
	tb.Helper()
	SkipIfShort(tb)
	if _, err := findHAProxy("/usr/sbin", "/usr/local/sbin"); err != nil {
		Need(tb, "haproxy", haproxyInstall)
	}
}

// findHAProxy searches PATH and then the given sbin directories, which are usually only in root's
// PATH.
func findHAProxy(dirs ...string) (string, error) {
	for _, dir := range append([]string{""}, dirs...) {
		if path, err := exec.LookPath(filepath.Join(dir, "haproxy")); err == nil {
			return path, nil
		}
	}
	return "", ErrNoHAProxy
}

// fill substitutes the cluster's ports and nodes into the example configuration.
func (h *HAProxy) fill(example string) string {
	example, _, _ = strings.Cut(example, "# The status page") // Its port may be in use.
	var config strings.Builder
	for line := range strings.Lines(example) {
		fields := strings.Fields(line)
		switch {
		case strings.Contains(line, "check-ssl"):
			if h.CAFile != "" {
				config.WriteString(strings.Replace(line, "/etc/pghad/ca.crt", h.CAFile, 1))
			}
		case len(fields) < 2 || fields[0] != "server" || !strings.HasPrefix(fields[1], "db"):
			line = strings.ReplaceAll(line, "*:5000", h.address())
			config.WriteString(strings.ReplaceAll(line, "*:5001", "127.0.0.1:"+strconv.Itoa(h.Replica)))
		case fields[1] == "db1": // use this line as the template for all nodes
			for _, node := range h.servers.Nodes {
				config.WriteString(strings.NewReplacer(
					"db1 10.0.0.11:5432", node.Name+" "+node.Address(), "port 8008", "port "+strconv.Itoa(h.apiPorts[node.Name]),
				).Replace(line))
			}
		}
	}
	return config.String()
}

func (h *HAProxy) address() string { return "127.0.0.1:" + strconv.Itoa(h.Primary) }

// Target returns the connection details for clients that reach the primary through HAProxy.
func (h *HAProxy) Target() workload.Target {
	target := h.servers
	target.Behind = target.Nodes
	target.Nodes = []workload.Node{{Name: "haproxy", Host: "127.0.0.1", Port: h.Primary}}
	return target
}
