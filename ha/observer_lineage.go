package ha

import (
	"fmt"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/ha/role"
	"github.com/pghad/pghad/pg"
)

// diverged checks whether the local data has diverged from the cluster's history because someone
// promoted the server or started it as a primary manually. Such data may look newer than that of
// all other nodes, although it acknowledged none of the cluster's commits. diverged returns the
// timeline and the reason, or a nil error if the data has not diverged or the divergence is already
// known.
func (o *observer) diverged(v observation) (pg.Timeline, error) {
	local := o.memory.State()
	if v.fromCache || v.data != role.DataPresent || local.Creating || local.BelowFloor() {
		return 0, nil
	}
	trusted := v.storeErr == nil && v.staleReason == "" && len(v.records.Errs) == 0 && v.records.History.Exists()
	history, recorded := o.kept().History, o.kept().Quorum.Config
	if trusted {
		history, recorded = v.records.History.Value, v.recorded()
	}
	timeline, why := v.promotedByHand(history, o.cfg.Name, local)
	if why == "" && trusted {
		timeline, why = v.server.Timeline, history.Unrecorded(v.server.Lineage)
	}
	if why == "" || local.Strayed >= timeline && !recorded.InD(o.self()) {
		return 0, nil
	}
	return timeline, fmt.Errorf("local data has diverged from the cluster's history: %s", why)
}

// promotedByHand checks whether the server is running as a primary, or was stopped as one, on a
// timeline on which this node was never the leader. It returns the timeline and an explanation,
// which is "" if that is not the case. The node's saved history is sufficient for this check,
// because the node saves its own terms before it promotes the server.
//
// The control file can show an older timeline than the data is on. The file is therefore ignored if
// the server stopped during the term in which this node was about to promote it.
func (v observation) promotedByHand(history record.History, name string, local LocalState) (pg.Timeline, string) {
	ended := v.server.Ended() && !v.disk.Standby && v.disk.Timeline != 0 && (local.Office.Term == 0 || local.Pledge > local.Office.Term)
	switch {
	case len(history) == 0:
	case v.server.IsPrimary() && v.server.Timeline != 0 && !history.Led(name, v.server.Timeline):
		return v.server.Timeline, fmt.Sprintf("the server is a primary on timeline %d, on which this node was never the leader", v.server.Timeline)
	case ended && !history.Led(name, v.disk.Timeline):
		return v.disk.Timeline, fmt.Sprintf("the server stopped as a primary on timeline %d, on which this node was never the leader", v.disk.Timeline)
	}
	return 0, ""
}

// onLostBranch checks whether the local data may contain WAL from a timeline that is no longer in
// the history, and returns that timeline and the reason. This happens when a node started the
// timeline based on a stale store, and the records were then rebuilt without it. Another promotion
// has reused or will reuse the same timeline ID.
func (o *observer) onLostBranch(v observation) (pg.Timeline, error) {
	if v.data == role.DataNone {
		return 0, nil
	}
	lost := o.keptHistory(v.records).Lost(v.records.History.Value)
	at := v.server.Timeline
	if v.server.Ended() && v.disk.Clean {
		at = v.disk.Timeline
	}
	if lost == 0 || at != 0 && at < lost {
		return 0, nil
	}
	return lost, fmt.Errorf("local data may be on timeline %d, which is no longer in the cluster's history", lost)
}
