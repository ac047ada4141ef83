package embedded

import (
	"context"

	"go.etcd.io/etcd/server/v3/embed"

	"github.com/pghad/pghad/internal/app/config"
)

// PortTimeout is how long an agent waits for its member's ports to become free.
const PortTimeout = portTimeout

// RequestRepair requests a repair without waiting for it.
var RequestRepair = requestRepair

// CheckPorts waits for up to PortTimeout until a member's ports are free.
var CheckPorts = checkPorts

// Quota is the size limit of the members in this package's tests.
const Quota = 8 << 20

func init() { quota = Quota } //nolint:gochecknoinits // the members of parallel tests read it

// JoinUnreached makes one attempt to join as a member that no other member has reached.
func JoinUnreached(ctx context.Context, cfg *config.Config) (why string) {
	return join(ctx, cfg, new(embed.Config), new(callers))
}
