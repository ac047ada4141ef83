package pgmodel

import (
	"maps"
	"slices"
	"strings"

	"github.com/pghad/pghad/pg"
)

// placeholderReason marks a history file whose only purpose is to reserve a timeline ID.
const placeholderReason = "reserved by pgtest"

// placeholderAt is the switch point recorded in a placeholder.
const placeholderAt pg.LSN = 1

// Control file states, as printed by pg_controldata.
const (
	stateProduction  = "in production"
	stateRecovery    = "in archive recovery"
	stateShutDown    = "shut down"
	stateShutDownRec = "shut down in recovery"
)

// control models the control file.
type control struct {
	State      string
	Checkpoint pg.LSN      // where recovery would start
	Timeline   pg.Timeline // timeline of that checkpoint; stale right after a promotion (rule C10)
	// The minimum recovery point. Recovery is consistent and accepts connections from here on.
	Minimum         pg.LSN
	MinimumTimeline pg.Timeline
	Limit           int // the primary's limit, as of the WAL that was last written or replayed
}

// settings holds the contents of a server's configuration files.
type settings struct {
	Sync     pg.SyncSetting
	Upstream pg.Upstream
	GateOpen bool
	Revision uint64
}

// slot is a physical replication slot.
type slot struct {
	restart pg.LSN
	lost    bool // invalidated by max_slot_wal_keep_size
	used    *sender
}

// disk holds all of a server's persistent state.
type disk struct {
	present   bool
	systemID  string
	wal       wal
	histories map[pg.Timeline]pg.History // never iterated in map order
	control   control
	signal    bool   // standby.signal exists, so the server starts as a standby
	room      pg.LSN // WAL files cannot be created beyond this LSN; zero means unlimited
	damaged   bool   // the server cannot start, although a running server is unaffected
	slots     map[string]*slot
	files     settings // configuration in the data directory

	// The remaining fields are stored outside the data directory.
	wanted         settings // settings requested from the controller
	promotionBegun bool     // a promotion with placeholders has started
	unfinished     string   // interrupted operation ("init" or "rewind") that prevents a start
	copied         bool     // the rewind is complete except for fetching the minimum recovery point
	rewindFrom     string
	cloning        bool  // an incomplete clone exists in the staging directory
	outline        bool  // the result of RewindBeside, which cannot be started before GiveUp
	kept           *disk // data retained by CloneBeside, or nil
}

// clone returns a deep copy.
func (d *disk) clone() disk {
	c := *d
	c.wal = d.wal.clone()
	c.histories = maps.Clone(d.histories)
	c.slots = make(map[string]*slot, len(d.slots))
	for name, s := range d.slots {
		c.slots[name] = &slot{restart: s.restart, lost: s.lost}
	}
	if d.kept != nil {
		kept := d.kept.clone()
		c.kept = &kept
	}
	return c
}

// loseUnflushed discards unflushed WAL, as a host crash does.
func (d *disk) loseUnflushed() {
	d.wal.loseUnflushed()
	if d.kept != nil {
		d.kept.wal.loseUnflushed()
	}
}

// newest returns the last timeline in the consecutive run of history files above from.
func (d *disk) newest(from pg.Timeline) pg.Timeline {
	for d.hasHistory(from + 1) {
		from++
	}
	return from
}

func (d *disk) hasHistory(t pg.Timeline) bool {
	_, ok := d.histories[t]
	return ok
}

// lineageOf returns the lineage recorded in the history file of t. Timeline 1 has no history file.
func (d *disk) lineageOf(t pg.Timeline) lineage {
	return lineage{Timeline: t, History: d.histories[t]}
}

// recoveryLineage returns the timeline that recovery would target if the server started now.
func (s *server) recoveryLineage() lineage {
	d := &s.disk
	t := max(d.control.Timeline, d.control.MinimumTimeline)
	if d.signal || s.c.without(RuleRecoveryOnTheSpot) {
		t = d.newest(t)
	}
	return d.lineageOf(t)
}

// removePlaceholders removes the placeholder history files above the last real one.
func (d *disk) removePlaceholders() {
	d.promotionBegun = false
	timelines := slices.Sorted(maps.Keys(d.histories))
	for _, t := range slices.Backward(timelines) {
		if !isPlaceholder(d.histories[t]) {
			break
		}
		delete(d.histories, t)
	}
}

func (d *disk) hasPlaceholders() bool {
	timelines := slices.Sorted(maps.Keys(d.histories))
	return d.promotionBegun || len(timelines) > 0 && isPlaceholder(d.histories[timelines[len(timelines)-1]])
}

func isPlaceholder(h pg.History) bool {
	return len(h) == 1 && strings.Contains(h[0].Reason, placeholderReason)
}

func (d *disk) slotNames() []string { return slices.Sorted(maps.Keys(d.slots)) }

func (d *disk) slotsFrom() map[string]pg.LSN {
	from := make(map[string]pg.LSN, len(d.slots))
	for name, s := range d.slots {
		from[name] = s.restart
	}
	return from
}

// clean reports whether the server was shut down cleanly.
func (d *disk) clean() bool {
	return d.control.State == stateShutDown || d.control.State == stateShutDownRec
}
