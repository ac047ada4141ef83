package testbed

import (
	"fmt"
	"os/exec"
	"path/filepath"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/consul"
)

// Ports that Consul uses on a dedicated host.
const (
	consulHTTPPort = 8500
	consulRPCPort  = 8300
	consulSerfPort = 8301
)

// ConsulToken is the ACL token with full permissions. Requests without a token are denied.
const ConsulToken = "root"

// newConsul prepares a single-server Consul.
func newConsul(program string, host *Host, cfg StoreConfig) (*objectServer, error) {
	ports, err := host.ports(consulHTTPPort, consulRPCPort, consulSerfPort)
	if err != nil {
		return nil, err
	}
	data, address := filepath.Join(cfg.Dir, "data"), host.Address()
	settings := fmt.Sprintf(`ports { http = %d server = %d serf_lan = %d serf_wan = -1 dns = -1 grpc = -1 } performance { raft_multiplier = 1 }
		acl { enabled = true default_policy = "deny" tokens { master = %q } }`, ports[0], ports[1], ports[2], ConsulToken)
	return &objectServer{
		endpoint: host.url(ports[0]),
		settings: map[string]any{"password": ConsulToken},
		command: func() *exec.Cmd {
			return exec.Command(program, "agent", "-server", "-bootstrap", "-node=a", "-bind="+address, "-client="+address, "-data-dir="+data, "-hcl="+settings) //nolint:gosec // installed by the user
		},
		open: func(endpoint, object string) (dcs.Store, error) {
			return consul.Open(consul.Config{
				Endpoints: []string{endpoint}, Key: object, Token: func() (string, error) { return ConsulToken, nil },
			})
		},
	}, nil
}
