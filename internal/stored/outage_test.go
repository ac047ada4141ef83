package stored_test

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/stored"
)

func outageOf(from, seconds int64) stored.Outage {
	return stored.Outage{From: time.Unix(from, 0).UTC(), To: time.Unix(from+seconds, 0).UTC()}
}

func TestShortOutagesAreDroppedFirst(t *testing.T) {
	t.Parallel()
	long := outageOf(100, 60)
	all := stored.Outages{long}
	for i := range int64(30) {
		all = all.With(outageOf(200+10*i, 2))
	}
	require.Len(t, all, 10)
	require.Equal(t, long, all[0])
	require.Equal(t, outageOf(490, 2), all.Last())
}

func TestNextTermKeepsOutages(t *testing.T) {
	t.Parallel()
	ended := outageOf(100, 60)
	var records stored.Cluster
	records.History.Value = stored.History{{ID: 1}, {ID: 2}}
	records.Status.Value = stored.Status{Term: 2, Outages: stored.Outages{ended, {From: time.Unix(300, 0)}}}
	var history stored.History
	require.NoError(t, json.Unmarshal(stored.Encode(records.Began(stored.Term{ID: 3})), &history))
	require.Equal(t, stored.History{{ID: 1}, {ID: 2, Outages: stored.Outages{ended}}, {ID: 3}}, history)
	require.Empty(t, records.History.Value[1].Outages, "the records are shared")
}
