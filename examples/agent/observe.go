package agent

import (
	"context"
	"errors"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/ha/role"
	"github.com/pghad/pghad/pg"
)

// observation holds what the agent read at the start of a step.
type observation struct {
	records  record.Cluster
	storeErr error
	server   pg.Status
	disk     pg.OnDisk // set only while the server is stopped
	data     role.Data
}

func (v observation) stopped() bool {
	return v.server.Process == pg.ProcessStopped || v.server.Process == pg.ProcessCrashed
}

func (v observation) is(r pg.Role) bool {
	return v.server.Health == pg.HealthAlive && v.server.Role == r
}

// observe checks the server first and the store second, so that the records are never older than
// the server's status.
func (a *Agent) observe(ctx context.Context) observation {
	v := observation{data: role.DataPresent}
	ctx, cancel := a.within(ctx, 2*a.cfg.Timing.Request)
	defer cancel()
	var err error
	if v.server, err = a.cfg.Postgres.Status(ctx); err != nil {
		v.server = pg.Status{Process: pg.ProcessRunning, Health: pg.HealthUnknown, Role: pg.RoleUnknown, Err: err.Error()}
	}
	if v.stopped() {
		v.disk, err = a.cfg.Postgres.OnDisk(ctx)
		switch {
		case errors.Is(err, pg.ErrNoData):
			v.data = role.DataNone
		case errors.Is(err, pg.ErrIncompleteCopy) || a.memory.State().Copying:
			v.data = role.DataIncomplete
		}
	}
	v.records, v.storeErr = ha.ReadRecords(ctx, a.cfg.Store, a.keys)
	return v
}

// view builds the input for role.Decide. The fields Mine, MayReturn and Serving stay false, because
// this agent never resumes an earlier term.
func (a *Agent) view(v observation) role.View {
	local := a.memory.State()
	view := role.View{
		Name: a.cfg.Name, Office: a.office != nil, Bootstrap: a.cfg.Create, Memory: local.SystemID, Creating: local.Creating,
		Data: v.data, SystemID: v.disk.SystemID, Process: v.server.Process, Role: v.server.Role,
	}
	if v.server.SystemID != "" {
		view.SystemID = v.server.SystemID
	}
	if v.server.Role == pg.RoleUnknown && a.writable && !v.stopped() {
		view.Role, view.Silent = pg.RolePrimary, true // a previous agent may have left it writable
	}
	if v.storeErr != nil {
		view.StoreErr = v.storeErr.Error()
		return view
	}
	if len(v.records.Errs) > 0 {
		view.RecordsErr = errors.Join(v.records.Errs...).Error()
	}
	recorded := v.records.Quorum.Value
	view.Initialized = v.records.Initialize.Value
	view.Records = recorded.Version > 0 && v.records.Failover.Value.ID > 0
	view.Leader = v.records.Leader.Holder
	view.InD = recorded.InD(a.self())
	view.Deposed = view.Records && recorded.Primary != a.self()
	return view
}
