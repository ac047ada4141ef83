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

// observer reads the state of the local server and of the store. Except for its watches, only the
// loop's goroutine uses it.
type observer struct {
	*env

	idleCache   idleCache
	remembered  rememberedAt // revisions of the records that were last saved
	keptText    string       // the encoded form of keptRecords; see kept
	keptRecords record.Remembered
}

// observation is a snapshot of the local server and of the records in the store.
type observation struct {
	records   record.Cluster
	storeErr  error
	fromCache bool // the records came from the watch, not from a read; see idleCache
	server    pg.Status
	data      role.Data
	disk      pg.OnDisk // valid only if data is present and no server is running
	// staleReason explains why the store is stale. It is "" if the store is current or unavailable.
	// See observer.staleReason and clusterstate.Stale.
	staleReason string
	misled      bool // only other nodes have seen newer records than the store has
	// foreign is true if the records belong to a different cluster; staleReason is set as well.
	foreign bool
}

func (v observation) recorded() quorum.Config { return v.records.Quorum.Value.Config }

// ReadRecords reads and decodes all of a cluster's records.
func ReadRecords(ctx context.Context, store dcs.Store, keys record.Keys) (record.Cluster, error) {
	return clusterstate.Read(ctx, store, keys)
}

// observe reads the server first and the store second, so that no decision is based on records that
// are older than the server's state. An idle node may skip reading the store; see idleCache.
// observe writes nothing; see learn.
func (o *observer) observe(ctx context.Context, idle bool) observation {
	var v observation
	asked, cancel := o.request(ctx, "server status query")
	status, err := o.cfg.Postgres.Status(asked)
	cancel()
	if err != nil {
		status = pg.Status{Process: pg.ProcessRunning, Health: pg.HealthUnknown, Role: pg.RoleUnknown, Err: err.Error()}
	}
	v.server, v.data = status, role.DataPresent
	if v.server.Ended() {
		v.disk, v.data = o.onDisk(ctx)
	}
	if kvs, rests := o.cachedRecords(idle, v.server); rests {
		v.records, v.fromCache = o.cfg.Reader.Parse(kvs), true
	} else if v.records, v.storeErr = o.read(ctx); v.storeErr != nil {
		return v
	}
	if safeguard.Identify(o.cfg.Name, o.memory.State(), o.kept(), v.records) == safeguard.Foreign {
		v.foreign, v.staleReason = true, safeguard.ForeignRecords(v.records).Error()
		return v
	}
	// A node that was down may have seen nothing newer than a store that was restored from a
	// backup, and that store may even name it as the primary. The node therefore also checks what
	// the other nodes have seen.
	mine := o.staleReason(v.records)
	v.staleReason = cmp.Or(mine, clusterstate.Stale(v.records))
	v.misled = v.staleReason != "" && mine == ""
	return v
}

// read reads and decodes all of the cluster's records.
func (o *observer) read(ctx context.Context) (record.Cluster, error) {
	ctx, cancel := o.request(ctx, "reading the store")
	defer cancel()
	asked := o.cfg.Clock.Now()
	kvs, err := clusterstate.List(ctx, o.cfg.Store, o.keys)
	if err != nil {
		return record.Cluster{}, err
	}
	o.idleCache.read, o.idleCache.currentAt = watched{kvs: kvs}, asked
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
		o.cfg.Logger.WarnContext(ctx, "could not read the data directory", "error", err)
	}
	return disk, role.DataPresent
}

// own returns the current acquisition of the leader lock and reports whether it belongs to this
// node. The acquisition belongs to this node if it is saved in the local state, or if the node
// acquired the lock in a transaction whose response was lost. The node recognizes the second case
// by the term's number and nonce, which it chose itself.
func (v observation) own(local LocalState, name string) (OfficeMark, bool) {
	leader, state := v.records.Leader, v.records.Failover.Value
	stands := OfficeMark{Term: state.ID, Nonce: state.Nonce, Token: leader.Created}
	if !leader.Held() || leader.Holder != name || state.Winner != local.Member(name) {
		return stands, false // the node may have chosen the number for a term that it handed over
	}
	made := local.PledgeOwn && state.ID == local.Pledge && state.Nonce == local.PledgeNonce && state.Phase == record.PhaseTaken
	return stands, stands == local.Office || made
}
