package pg

// WorkReporter is an optional interface of a Controller that shows whether the server is getting
// something done. If the controller implements it, ha.Node waits for a shutdown, a checkpoint or a
// recovery for as long as it makes progress. Otherwise each of them has a fixed timeout.
type WorkReporter interface {
	// Work samples the server's counters without querying the server. It returns the zero value if no
	// server is running, and may be called while another method is running.
	Work() Work
}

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
