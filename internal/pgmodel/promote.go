package pgmodel

import (
	"slices"

	"github.com/pghad/pghad/pg"
)

// promotionStep is a step of a promotion. The server can crash between any two steps.
type promotionStep int

const (
	promotionChoose   promotionStep = iota + 1 // choose the timeline ID, one above the highest known
	promotionSignal                            // remove standby.signal
	promotionHistory                           // write the history file
	promotionRecord                            // write the end-of-recovery record
	promotionWritable                          // allow commits; the checkpoint follows later
)

// signalPromotion models pg_promote.
func (u *startup) signalPromotion(p *process) {
	u.promote = true
	if !p.s.c.without(RulePromotionEndsPause) {
		u.paused = false
	}
}

// promotionEvents declares the next step of a promotion. PostgreSQL removes standby.signal before
// it writes the history file (observed on 15.18). A server that crashes in between would restart as
// a primary on its old timeline, leaving the new timeline ID unclaimed.
func (u *startup) promotionEvents(a *eventCollector, p *process) {
	if p.s.c.without(RulePromotionInSteps) {
		a.may(true, processStartup, "writable", func() {
			for p.phase == phasePromoting {
				u.promotionStep(p)
			}
		})
		return
	}
	name := map[promotionStep]string{
		promotionChoose: "choose timeline", promotionSignal: "remove standby.signal", promotionHistory: "write history",
		promotionRecord: "end of recovery", promotionWritable: "writable",
	}[u.step]
	a.may(true, processStartup, name, func() { u.promotionStep(p) })
}

// promotionStep executes the next step.
func (u *startup) promotionStep(p *process) {
	d := &p.s.disk
	switch u.step {
	case promotionChoose:
		// Discard any partial record after the last replayed one.
		d.wal.cut(p.replayed)
		u.number = u.along.Timeline + 1
		if !p.s.c.without(RuleNumberAboveHistories) {
			u.number = d.newest(u.along.Timeline) + 1
		}
		u.step = promotionSignal
	case promotionSignal:
		d.signal = false
		u.step = promotionHistory
	case promotionHistory:
		parent := u.along.History
		d.histories[u.number] = append(slices.Clip(parent),
			pg.Switch{Timeline: u.along.Timeline, At: p.replayed, Reason: "no recovery target specified"})
		u.step = promotionRecord
	case promotionRecord:
		p.timeline = u.number
		p.insert(KindEndOfRecovery, nil)
		if p.flush(); p.ended() {
			return
		}
		d.control.State = stateProduction
		d.control.Minimum, d.control.MinimumTimeline = d.wal.end(), u.number
		u.step = promotionWritable
	case promotionWritable:
		p.becomePrimary()
	}
}

// becomePrimary makes the server writable and requests a checkpoint. The control file names the old
// timeline until that checkpoint completes (rule C10 in the package documentation).
func (p *process) becomePrimary() {
	p.phase, p.startup = phasePrimary, nil
	if p.s.c.without(RuleSessionsGoOn) {
		p.loseSessions()
	}
	p.checkpointer.requested++
	if p.s.c.without(RuleLateCheckpoint) {
		p.checkpoint(KindCheckpoint)
	}
	p.logLimit()
}
