package storeadmin

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/daemon"
	"github.com/pghad/pghad/internal/app/embedded"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
)

// Repaired is the output of store repair -o json. The JSON format is stable.
type Repaired struct {
	task.Change
	Node     string   `json:"node"`
	KeptData bool     `json:"kept_data"`
	Lost     []string `json:"lost"`
}

// Text describes the new store, and the operator's next steps.
func (r *Repaired) Text() string {
	result := "created empty on "
	if r.KeptData {
		result = "recovered from the data on "
	}
	return "embedded etcd was " + result + r.Node + `; the other running nodes will rejoin

Next steps:
  1. Run pghad why. If there is no leader, run pghad failover --allow-data-loss.
  2. Replace each lost node with pghad bundle and pghad join, or run pghad remove.
     Writes resume when the first replica is streaming.
  3. Keep the lost hosts powered off or disconnected, and remove their addresses from
     your connection strings and load balancers.
`
}

// Repair restarts the embedded etcd with the node of cfg as its only member, and declares the nodes
// that are not running lost. The timeout applies to the checks, and again to the repair.
func Repair(ctx context.Context, ui task.UI, cfg *config.Config, inspect task.Inspector, timeout time.Duration) (*Repaired, error) {
	if why := daemon.Refusal(cfg); why != "" {
		return nil, task.Refused(fmt.Errorf("a repair could create a second cluster: %s", why))
	}
	checking, cancel := task.WithTimeout(ctx, timeout)
	defer cancel()
	if err := embedded.NeedsRepair(checking, cfg); err != nil {
		return nil, task.Refused(err)
	}
	if cfg.Witness.Enabled && !clusterview.DatabaseServerResponds(checking, cfg) {
		return nil, task.Refused(errors.New("this node is a witness, and no database server is running; a witness has no data files to recover the cluster from; " +
			`start pghad on a database server and run this command there; if all of them are permanently lost, see "Only the witness survives" in /usr/share/doc/pghad/docs/witnesses.md`))
	}
	keeps, err := embedded.RepairKeepsData(checking, cfg)
	if err != nil {
		return nil, err
	}
	question := "Embedded etcd will restart using only the data on " + cfg.Node + ". Are most other members permanently lost?"
	if !keeps {
		question = "No running node has etcd data, so an empty store will be created. Is the data of all other members permanently lost?"
	}
	lost := embedded.NotRunning(checking, cfg)
	if len(lost) > 0 {
		ui.Sayf("these nodes are not running and will be declared lost: %s", task.List(lost))
	}
	if err := ui.Confirm(ctx, question); err != nil {
		return nil, err
	}
	ctx, cancel = task.WithTimeout(ctx, timeout) // The prompt may have taken long.
	defer cancel()
	if err := embedded.Repair(ctx, cfg, lost...); err != nil {
		return nil, err
	}
	if err := awaitLostSessions(ctx, ui, inspect); err != nil {
		ui.Sayf("warning: the lost nodes may appear to be running for up to timing.ttl: %v", err)
	}
	return &Repaired{Changed: true, Node: cfg.Node, KeptData: keeps, Lost: lost}, nil
}

// awaitLostSessions waits until the sessions of the lost nodes have expired in the repaired store.
// Until then, other commands would take those nodes for running ones.
func awaitLostSessions(ctx context.Context, ui task.UI, inspect task.Inspector) error {
	for announced := false; ; {
		remain := false
		err := inspect(ctx, func(_ *config.Config, _ dcs.Store, records stored.Cluster) error {
			remain = clusterstate.HasLostSessions(records)
			return nil
		})
		if err == nil && !remain {
			return nil
		}
		if remain && !announced {
			announced = true
			ui.Sayf("the store is repaired; waiting for the locks of the lost nodes to expire")
		}
		if timectx.Pause(ctx, time.Second/2) != nil {
			return task.StopReason(ctx)
		}
	}
}

// Restore restarts the embedded etcd from the snapshot in a file, with the node of cfg as its only
// member.
func Restore(ctx context.Context, ui task.UI, cfg *config.Config, path string, timeout time.Duration) error {
	found, err := embedded.Read(path)
	if err != nil {
		return err
	}
	limited, cancel := task.WithTimeout(ctx, timeout)
	defer cancel()
	if err := embedded.NeedsRepair(limited, cfg); err != nil {
		return task.Refused(err)
	}
	what := fmt.Sprintf("Embedded etcd will restart from the snapshot (revision %d, %d keys) with %s as its only member. Is the newer data permanently lost?", found.Revision, found.Keys, cfg.Node)
	if err := ui.Confirm(ctx, what); err != nil {
		return err
	}
	err = embedded.Restore(limited, cfg, path)
	if errors.Is(err, embedded.ErrMajority) {
		return task.Refused(err)
	}
	return err
}
