package process

import (
	"time"

	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/procfs"
)

// SenderWatch determines whether a primary's shutdown is waiting for its walsenders, as opposed to
// its sessions or its checkpoint.
type SenderWatch struct {
	Postmaster int
	DataDir    string

	checkpointer int
	sleeps, work uint64    // the last sample of the checkpointer
	since        time.Time // zero if the shutdown is not waiting for the walsenders
}

// BlockedFor returns how long the shutdown has been waiting for the walsenders.
func (w *SenderWatch) BlockedFor(now time.Time) time.Duration {
	switch {
	case !w.isBlocked():
		w.since = time.Time{}
		return 0
	case w.since.IsZero():
		w.since = now
	}
	return now.Sub(w.since)
}

// isBlocked reports whether the shutdown is waiting for the walsenders now.
func (w *SenderWatch) isBlocked() bool {
	control, err := datadir.ReadControl(w.DataDir)
	if err != nil {
		return false
	}
	if control.Clean() { // the shutdown checkpoint is written, and remains to be sent
		return true
	}
	return control.State == datadir.StateInProduction && w.checkpointerPolls()
}

// checkpointerPolls reports whether the checkpointer has woken up since the last call without doing
// any work. It polls every 10 ms while it waits for the walsenders before the shutdown checkpoint.
func (w *SenderWatch) checkpointerPolls() bool {
	if w.checkpointer == 0 {
		w.checkpointer = Auxiliaries(w.Postmaster)["checkpointer"].PID
	}
	sleeps, _, err := SleepCount(w.checkpointer)
	work := procfs.Work(w.checkpointer)
	hasTwoSamples := err == nil && w.sleeps != 0
	// On a busy host, the checkpointer may not have run at all since the last call.
	wokeOrWasBlocked := sleeps != w.sleeps || !w.since.IsZero()
	polls := hasTwoSamples && work == w.work && wokeOrWasBlocked
	w.sleeps = sleeps
	w.work = work
	return polls
}
