package ha

import (
	"cmp"
	"context"
	"errors"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/ha/role"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/safeguard"
	"github.com/pghad/pghad/pg"
)

// observer looks at the local server and at the store. It belongs to the loop's goroutine, but
// for its watches.
type observer struct {
	*env

	resting     resting
	remembered  rememberedAt // what was kept last of the records
	keptText    string       // of the local state, and what it says: see kept
	keptRecords record.Remembered
}

// observation is what a node has just read: its own server and the store's records.
type observation struct {
	records  record.Cluster
	storeErr error
	rested   bool // the store was not read: see resting
	server   pg.Status
	data     role.Data
	disk     pg.OnDisk // valid while no server runs and data is present
	// forgotten says why the store is stale, "" if it is not or did not answer: see
	// observer.forgotten and clusterstate.Stale.
	forgotten string
	misled    bool // other nodes have read newer records than the store shows, and this one has not
	// foreign is true if the records belong to a different cluster; forgotten is set as well.
	foreign bool
}

func (v observation) recorded() quorum.Config { return v.records.Quorum.Value.Config }

// ReadRecords reads and decodes everything the store holds of a cluster.
func ReadRecords(ctx context.Context, store dcs.Store, keys record.Keys) (record.Cluster, error) {
	return clusterstate.Read(ctx, store, keys)
}

// observe reads the server first and the store second: a decision never rests on
// records older than the server's state. A node at rest, which decides nothing, may go
// without the second: see resting. It writes nothing, here or anywhere: see learn.
func (o *observer) observe(ctx context.Context, idle bool) observation {
	var v observation
	asked, cancel := o.request(ctx, "status of the server")
	status, err := o.cfg.Postgres.Status(asked)
	cancel()
	if err != nil {
		status = pg.Status{Process: pg.ProcessRunning, Health: pg.HealthUnknown, Role: pg.RoleUnknown, Err: err.Error()}
	}
	v.server, v.data = status, role.DataPresent
	if v.server.Ended() {
		v.disk, v.data = o.onDisk(ctx)
	}
	if kvs, rests := o.restingRecords(idle, v.server); rests {
		v.records, v.rested = o.cfg.Reader.Parse(kvs), true
	} else if v.records, v.storeErr = o.read(ctx); v.storeErr != nil {
		return v
	}
	if safeguard.Identify(o.cfg.Name, o.memory.State(), o.kept(), v.records) == safeguard.Foreign {
		v.foreign, v.forgotten = true, safeguard.ForeignRecords(v.records).Error()
		return v
	}
	// A node that was away may have read nothing newer than an older copy of the store, which names
	// it as the primary that it was then. So it goes by what the other nodes have read.
	mine := o.forgotten(v.records)
	v.forgotten = cmp.Or(mine, clusterstate.Stale(v.records))
	v.misled = v.forgotten != "" && mine == ""
	return v
}

// read reads and decodes everything that the store holds of the cluster.
func (o *observer) read(ctx context.Context) (record.Cluster, error) {
	ctx, cancel := o.request(ctx, "reading the store")
	defer cancel()
	asked := o.cfg.Clock.Now()
	kvs, err := clusterstate.List(ctx, o.cfg.Store, o.keys)
	if err != nil {
		return record.Cluster{}, err
	}
	o.resting.read, o.resting.sure = watched{kvs: kvs}, asked
	return o.cfg.Reader.Parse(kvs), nil
}

func (o *observer) onDisk(ctx context.Context) (pg.OnDisk, role.Data) {
	disk, err := o.cfg.Postgres.OnDisk(ctx)
	switch {
	case errors.Is(err, pg.ErrNoData):
		return disk, role.DataNone
	case errors.Is(err, pg.ErrIncompleteCopy) || (err == nil && o.memory.State().Copying):
		return disk, role.DataIncomplete
	case err != nil:
		o.cfg.Logger.WarnContext(ctx, "data directory cannot be read", "error", err)
	}
	return disk, role.DataPresent
}

// own returns the current holding of `leader`, and whether it is this node's: the one that the node
// remembers, or one that it took in a transaction to which there was no reply. The node knows that one
// by the term's number and nonce, which it had chosen itself.
func (v observation) own(local LocalState, name string) (OfficeMark, bool) {
	leader, state := v.records.Leader, v.records.Failover.Value
	stands := OfficeMark{Term: state.ID, Nonce: state.Nonce, Token: leader.Created}
	if !leader.Held() || leader.Holder != name || state.Winner != local.Member(name) {
		return stands, false // a number of its own may be that of a term which it has handed over
	}
	made := local.PledgeOwn && state.ID == local.Pledge && state.Nonce == local.PledgeNonce && state.Phase == record.PhaseTaken
	return stands, stands == local.Office || made
}
