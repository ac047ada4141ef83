package testbed

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

const (
	// zookeeperTick allows session timeouts as short as 200 ms. ZooKeeper's default tick is 2 s.
	zookeeperTick = 100 * time.Millisecond

	zookeeperInstall = "apt-get install zookeeper"
)

// ZooKeeperConfig configures a ZooKeeperServer or a ZooKeeperEnsemble.
type ZooKeeperConfig struct {
	// Java is the java executable. If empty, it is looked up in PATH.
	Java string
	// ClassPath locates ZooKeeper's classes. If empty, it is derived from Debian's package or from
	// a zkServer.sh in PATH.
	ClassPath string
	// Dir holds the data, configuration and log. It must exist.
	Dir string
	// Settings holds additional zoo.cfg lines, which can override the defaults.
	Settings []string
	// Host is the host that runs a ZooKeeperServer, or nil for loopback.
	Host *Host
	// Net is the network of a ZooKeeperEnsemble, or nil for loopback.
	Net *Net
}

func (c *ZooKeeperConfig) find() error {
	if c.Java == "" {
		path, err := exec.LookPath("java")
		if err != nil {
			return errors.New("java is not installed, but ZooKeeper requires it; on Debian it comes with the package zookeeper: " + zookeeperInstall)
		}
		c.Java = path
	}
	if c.ClassPath == "" {
		path, err := zookeeperClassPath()
		if err != nil {
			return err
		}
		c.ClassPath = path
	}
	return nil
}

// zookeeperClassPath returns ZooKeeper's class path. The manifest of Debian's JAR lists most
// dependencies, but omits a logger and some libraries needed for TLS.
func zookeeperClassPath() (string, error) {
	const debian = "/usr/share/java/"
	if _, err := os.Stat(debian + "zookeeper.jar"); err == nil {
		return strings.Join([]string{
			debian + "zookeeper.jar", debian + "netty-all.jar", debian + "netty-codec.jar", debian + "slf4j-simple.jar",
		}, string(os.PathListSeparator)), nil
	}
	for _, name := range []string{"zkServer.sh", "zkServer"} {
		path, err := exec.LookPath(name)
		if err != nil {
			continue
		}
		if path, err = filepath.EvalSymlinks(path); err != nil {
			continue
		}
		above := filepath.Dir(filepath.Dir(path))
		for _, home := range []string{above, filepath.Join(above, "libexec")} {
			if jars, err := filepath.Glob(filepath.Join(home, "lib", "zookeeper-*.jar")); err == nil && len(jars) > 0 {
				return filepath.Join(home, "lib", "*") + string(os.PathListSeparator) + filepath.Join(home, "conf"), nil
			}
		}
	}
	return "", errors.New("ZooKeeper is not installed; on Debian it is in the package zookeeper: " + zookeeperInstall)
}

// ZooKeeperServer is a standalone ZooKeeper or a member of an ensemble.
type ZooKeeperServer struct {
	*Server

	cfg      ZooKeeperConfig
	id       int // 1-based in an ensemble, 0 if standalone
	client   int // port
	secure   int // port
	peer     int // port
	election int // port
	members  []*ZooKeeperServer
}

// NewZooKeeperServer prepares a server without starting it. It returns an error if ZooKeeper is not
// installed.
func NewZooKeeperServer(cfg ZooKeeperConfig) (*ZooKeeperServer, error) {
	if err := cfg.find(); err != nil {
		return nil, err
	}
	return newZooKeeperServer(cfg, 0)
}

func newZooKeeperServer(cfg ZooKeeperConfig, id int) (*ZooKeeperServer, error) {
	ports, err := cfg.Host.ports(zookeeperClientPort, zookeeperSecurePort, zookeeperPeerPort, zookeeperElectionPort)
	if err != nil {
		return nil, err
	}
	s := &ZooKeeperServer{cfg: cfg, id: id, client: ports[0], secure: ports[1], peer: ports[2], election: ports[3]}
	if id > 0 {
		s.cfg.Dir = filepath.Join(cfg.Dir, "zookeeper-"+strconv.Itoa(id))
	}
	if err := os.MkdirAll(s.cfg.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("prepare ZooKeeper: %w", err)
	}
	s.Server = NewServer(ServerConfig{
		Name: "ZooKeeper", Log: filepath.Join(s.cfg.Dir, "zookeeper.log"), Data: filepath.Join(s.cfg.Dir, "data"), Host: cfg.Host, Command: s.command,
		Serves: func(ctx context.Context) error {
			_, err := s.Mode(ctx)
			return err
		},
		Leads: func(ctx context.Context) (bool, error) {
			mode, err := s.Mode(ctx)
			return mode == "leader" || mode == "standalone", err
		},
	})
	return s, nil
}

// Address returns the host:port for clients, which does not change across restarts.
func (s *ZooKeeperServer) Address() string { return s.cfg.Host.at(s.client) }

// SecureAddress returns the host:port for TLS clients. The server listens there only if its
// settings include secureClientPort=${secure} and the other TLS options.
func (s *ZooKeeperServer) SecureAddress() string { return s.cfg.Host.at(s.secure) }

// Mode returns the server's mode: standalone, leader or follower. It returns an error if the server
// is not serving requests.
func (s *ZooKeeperServer) Mode(ctx context.Context) (string, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", s.Address())
	if err != nil {
		return "", fmt.Errorf("query ZooKeeper's mode: %w", err)
	}
	defer func() { _ = conn.Close() }()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	if _, err := io.WriteString(conn, "srvr"); err != nil {
		return "", fmt.Errorf("query ZooKeeper's mode: %w", err)
	}
	answer, err := io.ReadAll(conn)
	if err != nil {
		return "", fmt.Errorf("read ZooKeeper's mode: %w", err)
	}
	for line := range strings.Lines(string(answer)) {
		if mode, found := strings.CutPrefix(line, "Mode: "); found {
			return strings.TrimSpace(mode), nil
		}
	}
	return "", fmt.Errorf("ZooKeeper is not serving requests: %s", strings.TrimSpace(string(answer)))
}

// command writes the configuration file and returns the command that starts the server.
func (s *ZooKeeperServer) command() (*exec.Cmd, error) {
	data, file := s.Server.cfg.Data, filepath.Join(s.cfg.Dir, "zoo.cfg")
	err := os.MkdirAll(data, 0o700)
	if err == nil {
		err = os.WriteFile(file, []byte(s.zooCfg(data)), 0o600)
	}
	if err == nil && s.id > 0 {
		err = os.WriteFile(filepath.Join(data, "myid"), []byte(strconv.Itoa(s.id)+"\n"), 0o600)
	}
	// A small heap and the simplest garbage collector and JIT halve the startup time. The data is
	// discarded after the test, so fsync is disabled.
	return exec.Command(s.cfg.Java, //nolint:gosec // The program is the caller's choice.
		"-Xmx128m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Xshare:auto", "-XX:-UsePerfData",
		"-Dzookeeper.forceSync=no", "-Dzookeeper.preAllocSize=1024", "-Dzookeeper.cnxTimeout=1000",
		"-Dzookeeper.leader.closeSocketAsync=true", "-Dzookeeper.learner.closeSocketAsync=true",
		"-Dorg.slf4j.simpleLogger.showDateTime=true",
		"-Djava.net.preferIPv4Stack=true", "-Djava.io.tmpdir="+s.cfg.Dir, "-Duser.home="+s.cfg.Dir,
		"-cp", s.cfg.ClassPath, "org.apache.zookeeper.server.quorum.QuorumPeerMain", file), err
}

func (s *ZooKeeperServer) zooCfg(data string) string {
	lines := []string{
		"dataDir=" + data,
		fmt.Sprintf("tickTime=%d", zookeeperTick.Milliseconds()),
		// Some tests need long sessions. The default limit is 20 ticks.
		fmt.Sprintf("maxSessionTimeout=%d", (24 * time.Hour).Milliseconds()),
		"maxClientCnxns=0",
		"admin.enableServer=false",
		"4lw.commands.whitelist=*",
	}
	if s.id == 0 {
		lines = append(lines, "clientPortAddress="+s.cfg.Host.Address(), fmt.Sprintf("clientPort=%d", s.client))
	} else {
		// Allow a slow start on a busy host, but drop a member that is unresponsive for 2 s.
		lines = append(lines, "initLimit=100", "syncLimit=20")
		for _, m := range s.members {
			lines = append(lines, fmt.Sprintf("server.%d=%s:%d;%s", m.id, m.cfg.Host.at(m.peer), m.election, m.Address()))
		}
	}
	for _, setting := range s.cfg.Settings {
		lines = append(lines, strings.ReplaceAll(setting, "${secure}", strconv.Itoa(s.secure)))
	}
	return strings.Join(lines, "\n") + "\n"
}

// NeedZooKeeper skips the test if ZooKeeper is not installed, or fails it if CI=true.
func NeedZooKeeper(tb TB) {
	tb.Helper()
	needZooKeeper(tb, &ZooKeeperConfig{})
}

// needZooKeeper fills in the defaults of cfg for a test, or skips the test.
func needZooKeeper(tb TB, cfg *ZooKeeperConfig) {
	tb.Helper()
	cfg.Java = Need(tb, "java", zookeeperInstall)
	if err := cfg.find(); err != nil {
		if os.Getenv("CI") == "true" {
			tb.Fatalf("NOT TESTED: %v", err)
		}
		Skipf(tb, "%v", err)
	}
	cfg.Dir = Dir(tb)
}

// StartZooKeeper starts a server for a test and stops it at cleanup. It skips or fails the test
// like NeedZooKeeper.
func StartZooKeeper(tb TB, settings ...string) *ZooKeeperServer {
	tb.Helper()
	cfg := ZooKeeperConfig{Settings: settings}
	needZooKeeper(tb, &cfg)
	s, err := NewZooKeeperServer(cfg)
	startFor(tb, "ZooKeeper", s, err)
	return s
}
