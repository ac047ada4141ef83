package publish

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// A record outlives its agent, so only an updated record or a stream counts as activity.
func TestLastActivity(t *testing.T) {
	t.Parallel()
	began := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	at := func(s int) time.Time { return began.Add(time.Duration(s) * time.Second) }
	c := stored.Host{Name: "c", Rec: record.Rec[stored.Member]{Revision: 7, Value: stored.Member{Why: "no room"}}}
	records, server := stored.Cluster{Members: []stored.Host{c}}, pg.Status{}
	var seen sightings
	seen.note(records, server, "a", at(0))
	seen.note(records, server, "a", at(1))
	last, published := seen.last("c", stored.NodeStatus{})
	require.Equal(t, at(0), last)
	require.Equal(t, "no room", published)

	server.Senders = []pg.Walsender{{Name: "c.1"}}
	seen.note(records, server, "a", at(2))
	server.Senders = nil
	seen.note(records, server, "a", at(3))
	last, _ = seen.last("c", stored.NodeStatus{Seen: at(1)})
	require.Equal(t, at(2), last)
	last, published = seen.last("c", stored.NodeStatus{Seen: at(4), Said: "it ends"})
	require.Equal(t, at(4), last, "an earlier leader saw later activity")
	require.Equal(t, "it ends", published)

	follower := stored.Host{Name: "b", Rec: record.Rec[stored.Member]{Value: stored.Member{Follows: "c"}}}
	records.Members = append(records.Members, follower)
	server.Receiver = &pg.Receiver{State: "streaming"}
	seen.note(records, server, "b", at(9))
	last, _ = seen.last("c", stored.NodeStatus{})
	require.Equal(t, at(9), last, "streaming from a node counts as activity")
}

func TestWaitStartTime(t *testing.T) {
	t.Parallel()
	began := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	at := func(s int) time.Time { return began.Add(time.Duration(s) * time.Second) }
	before := stored.Member{State: "running", Why: "waits until 0/5000 is there", Since: at(-9)}
	next := stored.Member{State: "running", Why: "waits until 0/6000 is there"}
	var w waits
	require.Equal(t, at(-9), w.since(before, next, at(0)), "the previous agent's start time is kept for the same wait")
	require.Equal(t, at(-9), w.since(before, next, at(1)))
	next.Why = "waits for a"
	require.Equal(t, at(2), w.since(before, next, at(2)))
	next.Why = ""
	require.Equal(t, at(3), w.since(before, next, at(3)))
	next.State = "streaming"
	require.Equal(t, at(4), w.since(before, next, at(4)))
	require.Equal(t, at(4), w.since(before, next, at(5)))
}
