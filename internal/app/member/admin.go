package member

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/server/v3/etcdserver"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/timectx"
)

// ErrMajority indicates that a majority of the members is available, so the store needs no repair.
var ErrMajority = errors.New("a majority of the members is available; there is nothing to repair")

// ErrNoMember indicates that a node is not a member of the embedded etcd.
var ErrNoMember = errors.New("the embedded etcd has no member of that name")

// Info describes one member. Its JSON format is stable.
type Info struct {
	Node    string `json:"node"`
	State   string `json:"state"` // leader, member, learner (non-voting), silent, or not started
	URL     string `json:"peer_url"`
	Size    int64  `json:"size_bytes"` // database size, or 0 if unknown
	Version string `json:"version"`
	Problem string `json:"problem"`
}

// Members lists the members and queries the status of each. It requires a majority.
func Members(ctx context.Context, cfg *config.Config) ([]Info, error) {
	client, err := connect(cfg, cfg.DCS.Endpoints)
	if err != nil {
		return nil, err
	}
	defer client.Close() //nolint:errcheck // the client is no longer needed
	requestCtx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	list, err := client.MemberList(requestCtx)
	if err != nil {
		return nil, fmt.Errorf("could not list the members of the embedded etcd: no majority is available: %s", rpctypes.ErrorDesc(err))
	}
	all := make([]Info, len(list.Members))
	var wait sync.WaitGroup
	for i, m := range list.Members {
		wait.Go(func() {
			info := Info{Node: m.Name, URL: strings.Join(m.PeerURLs, ","), State: "member"}
			defer func() { all[i] = info }()
			if m.Name == "" {
				info.State, info.Problem = "not started", "added, but has not joined yet"
				return
			}
			if len(m.ClientURLs) == 0 {
				return
			}
			status, err := client.Status(requestCtx, m.ClientURLs[0])
			if err != nil {
				info.State, info.Problem = "silent", rpctypes.ErrorDesc(err)
				return
			}
			info.Size, info.Version = status.DbSize, status.Version
			info.Problem = strings.Join(status.Errors, "; ")
			switch {
			case m.IsLearner:
				info.State, info.Problem = "learner", cmp.Or(info.Problem, "still catching up, and does not vote yet")
			case status.Leader == m.ID:
				info.State = "leader"
			}
		})
	}
	wait.Wait()
	slices.SortFunc(all, func(a, b Info) int { return cmp.Compare(a.Node, b.Node) })
	return all, nil
}

// Remove removes the member of a node that is permanently gone.
func Remove(ctx context.Context, cfg *config.Config, node string) error {
	client, err := connect(cfg, cfg.DCS.Endpoints)
	if err != nil {
		return err
	}
	defer client.Close() //nolint:errcheck // the client is no longer needed
	requestCtx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	list, err := client.MemberList(requestCtx)
	if err != nil {
		return fmt.Errorf("could not remove member %s: no majority of the members is available: %s", node, rpctypes.ErrorDesc(err))
	}
	i := slices.IndexFunc(list.Members, func(m *pb.Member) bool { return m.Name == node })
	if i < 0 {
		return fmt.Errorf("could not remove member %s: %w", node, ErrNoMember)
	}
	if _, err := client.MemberRemove(requestCtx, list.Members[i].ID); err != nil {
		return fmt.Errorf("could not remove member %s: %s", node, rpctypes.ErrorDesc(err))
	}
	return nil
}

// repairMark is the file that requests a member to restart as a single-member cluster.
const repairMark = "repair"

// Repair restarts this node's member, which must have data, as a single-member cluster, and waits
// until it is ready. The other members can rejoin after their data has been removed. Repair returns
// ErrMajority if the store is still available.
func Repair(ctx context.Context, cfg *config.Config) error {
	dir := cfg.DCS.Embedded.DataDir
	exists, err := hasData(dir)
	switch {
	case err != nil:
		return err
	case !exists:
		return fmt.Errorf("cannot repair the embedded etcd: %s contains no etcd data; run this command on a node that has the data", dir)
	}
	if err := NeedsRepair(ctx, cfg); err != nil {
		return err
	}
	mark := filepath.Join(dir, repairMark)
	if err := os.WriteFile(mark, nil, 0o600); err != nil {
		return fmt.Errorf("could not request a repair of the embedded etcd: %w", err)
	}
	for {
		if _, err := os.Stat(mark); errors.Is(err, os.ErrNotExist) {
			return nil
		}
		if err := timectx.Pause(ctx, pollInterval); err != nil {
			return fmt.Errorf("the repair of the embedded etcd is still pending; it will run as soon as pghad is running on this node: %w", err)
		}
	}
}

// NeedsRepair returns ErrMajority if the store is available.
func NeedsRepair(ctx context.Context, cfg *config.Config) error {
	if _, err := Members(ctx, cfg); err == nil {
		return ErrMajority
	}
	return ctx.Err()
}

// wantsRepair reports whether an operator has requested a repair.
func wantsRepair(cfg *config.Config) bool {
	_, err := os.Stat(filepath.Join(cfg.DCS.Embedded.DataDir, repairMark))
	return err == nil
}

// awaitRepair closes the requested channel when an operator requests a repair or a restore. If the
// member was started to perform a repair, that repair request is ignored.
func awaitRepair(ctx context.Context, cfg *config.Config, server *etcdserver.EtcdServer, requested chan<- struct{}) {
	for begins := server.Cfg.ForceNewCluster; !wantsRestore(cfg) && (begins || !wantsRepair(cfg)); begins = begins && wantsRepair(cfg) {
		if timectx.Pause(ctx, pollInterval) != nil {
			return
		}
	}
	close(requested)
}

// finishRepair removes the repair request once the single-member cluster is ready.
func finishRepair(ctx context.Context, cfg *config.Config, server *etcdserver.EtcdServer, logger *slog.Logger) {
	select {
	case <-server.ReadyNotify():
	case <-ctx.Done():
		return
	}
	err := os.Remove(filepath.Join(cfg.DCS.Embedded.DataDir, repairMark))
	logger.WarnContext(ctx, "embedded etcd restarted as a single-member cluster, as requested; the other members will rejoin", "error", err)
}
