package quorum

import (
	"slices"

	"github.com/pghad/pghad/pg"
)

// Checkpoints is the number of CHECKPOINTs that must finish before backends are certain to wait for
// standbys. The first may have been running when the setting changed. The second starts after the
// checkpointer has reloaded it.
const Checkpoints = 2

// Progress is the caller's state between steps. Use the zero value at startup, after a restart of
// the server, or whenever the state is uncertain. View.After and Progress.Read return updated
// copies.
type Progress struct {
	// setting is the last setting that this caller applied and that a new session showed. It is
	// valid only if Wrote is true.
	setting pg.SyncSetting
	wrote   bool
	// proves is true if setting was chosen so that each walsender's priority shows whether it has
	// reloaded the setting.
	proves bool
	// before lists the names that a walsender may still consider part of synchronous_standby_names.
	before []string
	// sound is true if all acknowledged commits have the copies that the record claims. It is false
	// while an unsafe setting is being repaired.
	sound bool
	// armed is true if the CHECKPOINTs finished while a non-empty setting was in effect, so that
	// backends wait for standbys.
	armed bool
	// Barrier is the primary's flush position, read after all walsenders had reloaded Setting, or
	// 0.
	Barrier pg.LSN
}

// wroteSetting reports whether this caller applied the current setting. If so, no other value is
// pending in the configuration files. Otherwise an earlier tracker may have written a value without
// reloading it.
func (v View) wroteSetting() bool {
	return v.Progress.wrote && v.Progress.setting.Equal(v.Sync.Setting)
}

// sound returns Progress.Sound, or infers its value for a caller that has no progress yet. The
// value can be inferred because an unfinished repair always leaves a Probe setting in effect, and
// the record never claims acknowledgments that commits did not wait for.
func (v View) sound() bool {
	if v.wroteSetting() {
		return v.Progress.sound
	}
	return v.Recorded.K > 0 && Safe(v.Recorded, v.Sync.Setting) && !isProbe(v.Sync.Setting)
}

// settled reports whether it is proven that all past and future commits have the copies that c
// claims.
func (v View) settled(c Config) bool {
	p := v.Progress
	// A barrier covers all earlier commits only if every walsender provably used the current setting
	// when the barrier was read.
	hasValidBarrier := v.wroteSetting() && p.proves && p.Barrier != 0
	if !hasValidBarrier || !covers(v.Sync.Setting, c) {
		return false
	}
	passed, _ := Passed(v.Sync, c, p.Barrier)
	return passed
}

// After returns the progress after performing step, which Next returned for v. For ReadBarrier, use
// Progress.Read instead.
func (v View) After(step Step) Progress {
	p := v.Progress
	switch step.Kind {
	case WriteSetting:
		return v.afterSetting(step)
	case WriteRecord:
		p.sound = p.sound || step.Record.K > 0 && v.settled(step.Record)
	case Checkpoint:
		p.armed = true
	default:
	}
	return p
}

func (v View) afterSetting(step Step) Progress {
	before := v.Sync.Setting
	next := Progress{setting: step.Setting, wrote: true, proves: step.proves, before: slices.Clone(before.Names)}
	if v.wroteSetting() && v.Progress.Barrier == 0 {
		next.before = append(next.before, v.Progress.before...)
	}
	slices.Sort(next.before)
	next.before = slices.Compact(next.before)
	if before.Empty() || step.Setting.Empty() {
		return next
	}
	// An unsafe setting may have acknowledged commits with fewer copies than the record claims.
	if Safe(v.Recorded, before) {
		next.sound = v.sound() || v.Recorded.K > 0 && v.settled(v.Recorded)
	}
	if v.wroteSetting() {
		next.armed = v.Progress.armed
	}
	return next
}

// Read returns the progress after a ReadBarrier step. The view must have been read after Next
// returned that step. A view with a different setting is ignored.
func (p Progress) Read(view pg.SyncView) Progress {
	if p.wrote && p.setting.Equal(view.Setting) {
		p.Barrier = view.Flush
	}
	return p
}
