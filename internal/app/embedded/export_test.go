package embedded

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"go.etcd.io/etcd/server/v3/embed"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/timectx"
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

// ErrCopy is the error of a running member that turns out to be a copy.
var ErrCopy = errCopy

// MoveUnchecked runs a member without the check that precedes its start, like one that was started
// without a network. Raft's messages do not reach it, because old data could crash the test.
func MoveUnchecked(ctx context.Context, cfg *config.Config) error {
	settings, err := etcdConfig(cfg)
	if err != nil {
		return err
	}
	logger := slog.New(slog.DiscardHandler)
	member, err := startEtcd(ctx, cfg, settings, logger)
	if err != nil {
		return err
	}
	member.Server.PauseSending()
	for len(member.Server.Cluster().Members()) < len(cfg.DCS.Embedded.Members) { // It is replaying its log.
		if err := timectx.Pause(ctx, time.Millisecond); err != nil {
			return err
		}
	}
	for _, m := range member.Server.Cluster().Members() {
		member.Server.CutPeer(m.ID)
	}
	if err := updatePeerURL(ctx, cfg, member, logger); !errors.Is(err, errCopy) {
		shutdown(member)
		return err
	}
	return serve(ctx, cfg, member, logger)
}
