package standby

import (
	"time"

	"github.com/pghad/pghad/pg"
)

// Confirmation estimates which WAL the source cluster has committed. The source does not report
// that, and it sends WAL before its own standbys have it. However, a primary that cannot replicate
// is replaced within about one lease. WAL therefore counts as committed once the server that sent it
// has remained a streaming primary for that long.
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
		c.receiver, c.samples = server.Receiver.PID, nil
	}
	if n := len(c.samples); n == 0 || responded.After(c.samples[n-1].at) {
		c.samples = append(c.samples, sample{server.Held(), responded})
	}
	for len(c.samples) > 0 && responded.Sub(c.samples[0].at) >= lease {
		c.Position, c.samples = c.samples[0].held, c.samples[1:]
	}
}
