package publish

import (
	"slices"
	"time"

	"github.com/pghad/pghad/pg"
)

// walSamples records when a server reached each WAL position, oldest first. It is used to
// convert a replica's replay lag into time.
type walSamples []walSample

type walSample struct {
	lsn pg.LSN
	at  time.Time
}

// maxSamples is the maximum number of samples. When it is reached, every second sample is dropped.
const maxSamples = 256

// note adds an observed position.
func (m *walSamples) note(lsn pg.LSN, at time.Time) {
	all := *m
	switch last := len(all) - 1; {
	case lsn == 0 || last >= 0 && lsn == all[last].lsn:
		return
	case last >= 0 && lsn < all[last].lsn: // the server was replaced
		all = nil
	}
	if len(all) == maxSamples {
		kept := all[:0]
		for i := 1; i < len(all); i += 2 {
			kept = append(kept, all[i])
		}
		all = kept
	}
	all = append(all, walSample{lsn, at})
	*m = all
}

// since returns the age of the first WAL after lsn, or zero if there is none. Its accuracy is the
// interval between observations.
func (m walSamples) since(lsn pg.LSN, now time.Time) time.Duration {
	next := slices.IndexFunc(m, func(one walSample) bool { return one.lsn > lsn })
	if lsn == 0 || next < 0 {
		return 0
	}
	return max(now.Sub(m[next].at), 0)
}
