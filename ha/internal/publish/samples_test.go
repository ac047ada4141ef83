package publish

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/pg"
)

// A replica's lag in time is the age of the oldest WAL that it has not replayed.
func TestLagInTime(t *testing.T) {
	t.Parallel()
	began := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	at := func(s int) time.Time { return began.Add(time.Duration(s) * time.Second) }
	var m walSamples
	require.Zero(t, m.since(5, at(0)))
	m.note(100, at(0))
	m.note(100, at(1))
	m.note(200, at(2))
	m.note(300, at(3))
	require.Zero(t, m.since(300, at(9)))
	require.Zero(t, m.since(0, at(9)), "a replica without a position has no lag")
	require.Equal(t, 6*time.Second, m.since(200, at(9)))
	require.Equal(t, 7*time.Second, m.since(199, at(9)))
	require.Equal(t, 9*time.Second, m.since(1, at(9)))
	for i := range 5 * maxSamples {
		m.note(pg.LSN(1000+i), at(10+i))
	}
	require.LessOrEqual(t, len(m), maxSamples)
	require.Zero(t, m.since(pg.LSN(999+5*maxSamples), at(9999)), "the newest sample must be kept")
	m.note(50, at(9999))
	require.Len(t, m, 1, "a lower position must reset the samples")
}
