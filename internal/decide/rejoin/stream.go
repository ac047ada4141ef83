package rejoin

import "fmt"

// StreamView describes a server that follows a primary but receives no WAL.
type StreamView struct {
	// Restarts is the number of times that the server was restarted because it did not stream.
	// Enough is the limit for that number.
	Restarts, Enough int
	// Checked is true if the cause can be diagnosed. Found is the diagnosed cause, if only a new
	// copy of the data can fix it.
	Checked bool
	Found   string
	// Incomplete is true if the data is a copy that cannot become consistent without the missing
	// WAL. No commit depends on it.
	Incomplete bool
}

func (v StreamView) maxRestarts() int  { return v.Enough }
func (v StreamView) canDiagnose() bool { return v.Checked }
func (v StreamView) diagnosis() string { return v.Found }

// NoStream returns the reason why streaming is impossible, for use as View.NoStream, or "" if it
// may still be possible. A refused connection, a wrong password or a slot in use never count,
// however long they last. Unsuccessful restarts count only if the cause cannot be diagnosed or no
// commit can be lost.
func NoStream(v StreamView) string {
	switch {
	case v.diagnosis() != "":
		return v.diagnosis()
	case v.Restarts >= v.maxRestarts() && (!v.canDiagnose() || v.Incomplete):
		return fmt.Sprintf("not streaming after %d restarts; the required WAL may have been removed", v.Restarts)
	}
	return ""
}
