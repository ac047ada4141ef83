package daemon

import (
	"os"
	"path/filepath"
	"slices"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/etcd"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/embedded"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/app/statedir"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/internal/postgres/datadir"
)

// findsOwnPrimary reports whether a previous agent has left its primary running. The guard stops
// that server unless this agent takes the leader lock back within the rest of the lease, so
// everything else has to wait. The result only orders the work: the node itself verifies in the
// store that it is still the leader.
func findsOwnPrimary(cfg *config.Config) bool {
	if runs, _ := localnode.ServerRunning(cfg); !runs { // The checks report an error.
		return false
	}
	if _, err := os.Stat(filepath.Join(cfg.Postgres.DataDir, datadir.SignalFile)); err == nil {
		return false
	}
	hasLed := embedded.NodeState(cfg).Office != localstate.OfficeMark{}
	return hasLed && !statedir.AgentRunning(cfg)
}

// preferOtherMembers makes the store client use the node's own member last, because the previous
// agent's member may still be stopping, and the next one takes time to start. The clusterWatch
// restores the order once the node has read the records.
func preferOtherMembers(cfg *config.Config, store dcs.Store) {
	client, isEtcd := store.(*etcd.Store)
	if !isEtcd || cfg.DCS.Type != config.StoreEmbedded {
		return
	}
	endpoints := stores.EtcdEndpoints(cfg) // The node's own member comes first.
	client.SetEndpoints(slices.Concat(endpoints[1:], endpoints[:1]))
}
