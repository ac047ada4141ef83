package standby

import (
	"time"

	"github.com/pghad/pghad/pg"
)

// Confirmation estimates which WAL the source cluster has committed, which the source does not
// report.
type Confirmation struct {
	Position pg.Position // the newest confirmed position, or zero

	receiver int // the WAL receiver through which the samples arrived
	samples  []sample
}

type sample struct {
	held pg.Position
	at   time.Time
}

// Note records that the source responded as a primary at the given time, and that the local server
// was streaming from it.
func (c *Confirmation) Note(server pg.Status, responded time.Time, lease time.Duration) {
	if server.Receiver.PID != c.receiver { // the source may have failed over since the samples
		c.receiver = server.Receiver.PID
		c.samples = nil
	}
	if n := len(c.samples); n == 0 || responded.After(c.samples[n-1].at) {
		c.samples = append(c.samples, sample{server.Held(), responded})
	}
	// The source sends WAL before its own standbys have it. If that WAL counted at once, this
	// cluster could not follow a failover of the source. A primary that cannot replicate is
	// replaced within about one lease, so WAL counts once its sender has remained a streaming
	// primary for that long.
	for len(c.samples) > 0 && responded.Sub(c.samples[0].at) >= lease {
		c.Position = c.samples[0].held
		c.samples = c.samples[1:]
	}
}
