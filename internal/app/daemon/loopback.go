package daemon

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/statedir"
	"github.com/pghad/pghad/internal/app/stores"
)

// checkLoopback detects loopback addresses in a cluster that spans several hosts.
//
// It is an error if this node advertises a loopback address: if the node became the primary, the
// replicas could not connect to it and all writes would block. A node that is already the primary
// gets only a warning and keeps running. So that the operator notices such a primary, a node
// without data, which would have to clone that primary, gets an error. A loopback address of any
// other node causes a warning.
func checkLoopback(ctx context.Context, cfg *config.Config, at address, now record.Cluster) (warnings []config.Problem, err error) {
	const key = "postgres.connect_address"
	inside := loopback(ctx, at.host)
	primary := now.Quorum.Value.Primary.Node == cfg.Node
	for _, h := range now.Members {
		host, _, err := h.Value.Address()
		if err != nil || h.Name == cfg.Node || !isRemote(ctx, h, host) {
			continue
		}
		switch {
		case inside:
			problem := fmt.Sprintf("this node advertises the loopback address %s, but node %s is on another host (%s) "+
				"and could not replicate from it; set an address that the other nodes can reach", at.host, h.Name, nodeHostName(h, host))
			if !primary {
				return nil, cfg.Problem(key, problem)
			}
			return []config.Problem{cfg.Remark(key, problem)}, nil
		case loopback(ctx, host) && h.Name == now.Quorum.Value.Primary.Node && !holdsData(cfg):
			return nil, cfg.Problem(key, fmt.Sprintf("the primary %s advertises the loopback address %s, so it cannot be cloned from this host; "+
				"on %s, set postgres.connect_address to an address that the other nodes can reach, and restart pghad", h.Name, host, h.Name))
		case loopback(ctx, host):
			warnings = append(warnings, cfg.Remark(key, fmt.Sprintf("node %s advertises the loopback address %s, so this node cannot replicate from it; "+
				"set an external address in the configuration of %s", h.Name, host, h.Name)))
		}
	}
	return warnings, nil
}

// holdsData reports whether the data directory contains PostgreSQL data.
func holdsData(cfg *config.Config) bool {
	_, err := os.Stat(filepath.Join(cfg.Postgres.DataDir, "PG_VERSION"))
	return !errors.Is(err, os.ErrNotExist)
}

// isRemote reports whether the node with record h runs on another host. The host argument is the
// name or address that the node advertises. isRemote returns false if that name cannot be resolved.
func isRemote(ctx context.Context, h record.Host, host string) bool {
	if loopback(ctx, host) {
		machine := nodeHostName(h, "")
		mine := statedir.HostName()
		return machine != "" && machine != mine
	}
	found, err := net.DefaultResolver.LookupIPAddr(ctx, host)
	if err != nil {
		return false
	}
	own, err := net.InterfaceAddrs()
	if err != nil {
		return false
	}
	return !slices.ContainsFunc(own, func(a net.Addr) bool {
		network, ok := a.(*net.IPNet)
		return ok && slices.ContainsFunc(found, func(f net.IPAddr) bool { return f.IP.Equal(network.IP) })
	})
}

// nodeHostName returns the host name in the node's record, or the host argument if the record has
// none.
func nodeHostName(h record.Host, host string) string {
	if machine, _, ok := strings.Cut(h.Value.Place, ":"); ok {
		return machine
	}
	return host
}

// loopbackCheckInterval is the interval between checks for membership changes.
const loopbackCheckInterval = time.Second

// loopbackWatch repeats checkLoopback while this node advertises a loopback address. The startup
// check is not enough, because the store may have been unavailable then and nodes can join later.
type loopbackWatch struct {
	cfg    *config.Config
	at     address
	store  dcs.Store
	logger *slog.Logger
	seen   string // the membership at the last successful check
}

// run repeats the check periodically. If checkLoopback returns an error, run stops the node by
// calling the end function.
func (w *loopbackWatch) run(ctx context.Context, node interface{ Status() ha.NodeStatus }, end func(error)) {
	if !loopback(ctx, w.at.host) {
		return
	}
	ticker := time.NewTicker(loopbackCheckInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
			if err := w.check(ctx, node.Status()); err != nil {
				end(err)
				return
			}
		case <-ctx.Done():
			return
		}
	}
}

// check reads the store and runs checkLoopback if the membership has changed.
func (w *loopbackWatch) check(ctx context.Context, status ha.NodeStatus) error {
	now := fmt.Sprint(status.Leader, status.Term > 0, status.Recorded.Members)
	if status.At.IsZero() || status.StoreErr != "" || now == w.seen {
		return nil
	}
	records, err := stores.ReadRecords(ctx, w.cfg, w.store)
	if err != nil {
		return nil //nolint:nilerr // the next check retries
	}
	w.seen = now
	warnings, err := checkLoopback(ctx, w.cfg, w.at, records)
	for _, warning := range warnings {
		w.logger.ErrorContext(ctx, "configuration warning", "remark", warning.String())
	}
	return err
}
