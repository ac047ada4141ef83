package demo

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"

	"go.etcd.io/etcd/server/v3/embed"

	"github.com/pghad/pghad/internal/test/testbed"
)

// EtcdOptions configures the etcd child process.
type EtcdOptions struct {
	// Dir is the demo's directory. The data is stored in its etcd subdirectory.
	Dir string
	// ClientURL is the listen address, in the form http://127.0.0.1:PORT.
	ClientURL string
}

// RunEtcd implements the hidden demo-etcd command. It runs a single-member etcd until ctx is
// canceled, and reuses any existing data.
func RunEtcd(ctx context.Context, o EtcdOptions) error {
	if o.Dir == "" || o.ClientURL == "" {
		return errors.New("demo-etcd is internal to the demo; it requires --dir and --client-url")
	}
	config, err := etcdConfig(filepath.Join(o.Dir, "etcd"), o.ClientURL)
	if err != nil {
		return err
	}
	server, err := embed.StartEtcd(config)
	if err != nil {
		return fmt.Errorf("could not start etcd: %w", err)
	}
	defer server.Close()
	select {
	case <-ctx.Done():
		return nil
	case err := <-server.Err():
		return fmt.Errorf("etcd: %w", err)
	}
}

// etcdConfig returns the configuration of an etcd that elects itself quickly and grants short
// leases.
func etcdConfig(dir, client string) (*embed.Config, error) {
	clientURL, err := url.Parse(client)
	if err != nil {
		return nil, fmt.Errorf("invalid client URL: %w", err)
	}
	// A single member has no peers, so any port will do.
	peerURL := url.URL{Scheme: "http", Host: "127.0.0.1:0"}
	config := embed.NewConfig()
	config.Name = "demo"
	config.Dir = filepath.Join(dir, "data")
	config.ListenClientUrls = []url.URL{*clientURL}
	config.AdvertiseClientUrls = []url.URL{*clientURL}
	config.ListenPeerUrls = []url.URL{peerURL}
	config.AdvertisePeerUrls = []url.URL{peerURL}
	config.InitialCluster = config.InitialClusterFromName(config.Name)
	config.TickMs = 50
	config.ElectionMs = 500
	config.LogLevel = "warn"
	config.LogOutputs = []string{"stderr"}
	return config, nil
}

// newEmbeddedEtcd returns a single-member etcd that runs as a child process of program. It is not
// started yet.
func newEmbeddedEtcd(program, dir string) (*testbed.Store, error) {
	ports, err := testbed.FreePorts(1)
	if err != nil {
		return nil, err
	}
	url := fmt.Sprintf("http://127.0.0.1:%d", ports[0])
	folder := filepath.Join(dir, "etcd")
	if err := os.Mkdir(folder, 0o700); err != nil {
		return nil, fmt.Errorf("could not create the etcd directory: %w", err)
	}
	return testbed.StoreOf(testbed.StoreEtcd, []string{url}, testbed.NewServer(testbed.ServerConfig{
		Name: "etcd", Log: filepath.Join(folder, "etcd.log"),
		Command: func() (*exec.Cmd, error) {
			cmd := exec.Command(program, "demo-etcd", "--dir", dir, "--client-url", url) //nolint:gosec // the pghad executable
			cmd.Dir = "/"
			return cmd, nil
		},
		Serves: func(ctx context.Context) error { return testbed.EtcdHealth(ctx, url) },
	})), nil
}
