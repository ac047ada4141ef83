package pg

// Work holds counters that change while the server reads, writes or computes. They stay the same
// while it is idle or stuck, and the work of clients does not affect them. Only their changes have a
// meaning.
type Work struct {
	Recovery   uint64 // the work of a startup, the replay of WAL, or a promotion
	Checkpoint uint64 // the work of a checkpoint or a shutdown
	Bytes      uint64 // the bytes that were read and written for both, for display
}

// Counter returns a value that changes with any work.
func (w Work) Counter() uint64 { return w.Recovery + w.Checkpoint }
