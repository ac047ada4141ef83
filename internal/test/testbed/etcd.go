package testbed

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
)

// EtcdConfig configures an EtcdServer.
type EtcdConfig struct {
	// Binary is the etcd executable. If empty, it is looked up in PATH.
	Binary string
	// Dir holds the data and the log. It must exist.
	Dir string
	// Args holds additional arguments, which can override the defaults.
	Args []string
	// TLS, if set, requires TLS for client connections.
	TLS *EtcdTLS
	// Host is the host that runs the server, or nil for loopback. In an EtcdCluster, each member
	// gets its own host, named after the member.
	Host *Host
	// Net is the network of an EtcdCluster, or nil for loopback.
	Net *Net
}

// EtcdTLS holds the files that secure client connections to etcd.
type EtcdTLS struct {
	Cert, Key string
	// ClientCA, if set, requires clients to present a certificate signed by this CA.
	ClientCA string
}

// EtcdServer is a standalone etcd or a member of an EtcdCluster. Its election timeout is 500 ms and
// its minimum lease TTL is one second, both shorter than etcd's defaults.
type EtcdServer struct {
	*Server

	cfg    EtcdConfig
	name   string
	client int // port
	peer   int // port
	health int // port, without TLS

	members []*EtcdServer // all cluster members, including this one
}

// NewEtcdServer prepares a server without starting it. It returns an error if etcd is not
// installed.
func NewEtcdServer(cfg EtcdConfig) (*EtcdServer, error) {
	s, err := newEtcdServer(cfg, "etcd")
	if err != nil {
		return nil, err
	}
	s.members = []*EtcdServer{s}
	return s, nil
}

func newEtcdServer(cfg EtcdConfig, name string) (*EtcdServer, error) {
	if cfg.Binary == "" {
		path, err := exec.LookPath("etcd")
		if err != nil {
			return nil, errors.New("etcd is not installed; on Debian it is in the package etcd-server: " + etcdInstall)
		}
		cfg.Binary = path
	}
	ports, err := cfg.Host.ports(etcdClientPort, etcdPeerPort, etcdHealthPort)
	if err != nil {
		return nil, err
	}
	s := &EtcdServer{cfg: cfg, name: name, client: ports[0], peer: ports[1], health: ports[2]}
	s.Server = NewServer(ServerConfig{
		Name: "etcd", Log: filepath.Join(cfg.Dir, name+".log"), Data: filepath.Join(cfg.Dir, name+".data"), Host: cfg.Host,
		Command: func() (*exec.Cmd, error) {
			cmd := exec.Command(s.cfg.Binary, s.args()...) //nolint:gosec // The program is the caller's choice.
			cmd.Env = etcdEnv()
			return cmd, nil
		},
		Serves: func(ctx context.Context) error { return EtcdHealth(ctx, cfg.Host.url(s.health)) },
		Leads:  s.leads,
	})
	return s, nil
}

// Endpoints returns the client URLs, which do not change across restarts.
func (s *EtcdServer) Endpoints() []string { return []string{s.clientURL()} }

// Address returns the host:port for clients.
func (s *EtcdServer) Address() string { return s.cfg.Host.at(s.client) }

func (s *EtcdServer) args() []string {
	var all []string
	for _, member := range s.members {
		all = append(all, member.name+"="+member.cfg.Host.url(member.peer))
	}
	args := []string{
		"--name=" + s.name,
		"--data-dir=" + s.Server.cfg.Data,
		"--listen-client-urls=" + s.clientURL(),
		"--advertise-client-urls=" + s.clientURL(),
		"--listen-peer-urls=" + s.cfg.Host.url(s.peer),
		"--initial-advertise-peer-urls=" + s.cfg.Host.url(s.peer),
		"--initial-cluster=" + strings.Join(all, ","),
		"--listen-metrics-urls=" + s.cfg.Host.url(s.health),
		"--bcrypt-cost=4", // at the default cost, logins on a busy machine time out and pile up
		"--heartbeat-interval=50",
		"--election-timeout=500",
	}
	if tls := s.cfg.TLS; tls != nil {
		args = append(args, "--cert-file="+tls.Cert, "--key-file="+tls.Key)
		if tls.ClientCA != "" {
			args = append(args, "--client-cert-auth", "--trusted-ca-file="+tls.ClientCA)
		}
	}
	return append(args, s.cfg.Args...)
}

func (s *EtcdServer) clientURL() string {
	if s.cfg.TLS != nil {
		return "https://" + s.Address()
	}
	return "http://" + s.Address()
}

// etcdEnv returns this process's environment without the ETCD_ variables, which would conflict with
// the arguments. It sets ETCD_UNSUPPORTED_ARCH, which old versions need on anything but amd64.
func etcdEnv() []string {
	env := slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "ETCD_") })
	return append(env, "ETCD_UNSUPPORTED_ARCH="+runtime.GOARCH)
}

// EtcdHealth queries the health endpoint of the etcd at clientURL and returns an error if it is
// unhealthy.
func EtcdHealth(ctx context.Context, clientURL string) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, clientURL+"/health", http.NoBody)
	if err != nil {
		return fmt.Errorf("create health request: %w", err)
	}
	transport := &http.Transport{DisableKeepAlives: true}
	response, err := (&http.Client{Transport: transport}).Do(request)
	if err != nil {
		return fmt.Errorf("query etcd health: %w", err)
	}
	defer func() { _ = response.Body.Close() }()
	var answer struct {
		Health string `json:"health"`
	}
	if err := json.NewDecoder(response.Body).Decode(&answer); err != nil {
		return fmt.Errorf("read etcd's health: %w", err)
	}
	if answer.Health != "true" {
		return fmt.Errorf("etcd reports health %q", answer.Health)
	}
	return nil
}

// etcdInstall is the command that installs etcd.
const etcdInstall = "apt-get install etcd-server"

// NeedEtcd returns the path of etcd. If etcd is not installed, it skips the test, or fails it if
// CI=true.
func NeedEtcd(tb TB) string {
	tb.Helper()
	return Need(tb, "etcd", etcdInstall)
}

// StartEtcd starts an etcd for a test and stops it at cleanup. It skips or fails the test like
// NeedEtcd.
func StartEtcd(tb TB, args ...string) *EtcdServer {
	tb.Helper()
	s, err := NewEtcdServer(EtcdConfig{Binary: NeedEtcd(tb), Dir: Dir(tb), Args: args})
	startFor(tb, "etcd", s, err)
	return s
}
