package api_test

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
)

// statusWithLeader returns a node's view of a cluster with the given leader and term.
func statusWithLeader(leader string, term uint64) ha.NodeStatus {
	winner := quorum.Member{Node: leader, Incarnation: "1"}
	records := &stored.Cluster{Leader: stored.Lock{Holder: leader, Created: 1}}
	records.Failover.Value = stored.FailoverState{ID: term, Phase: stored.PhaseTaken, Winner: winner}
	records.Quorum.Value.Primary = winner
	records.History.Value = stored.History{{ID: term, Primary: leader, Timeline: 3}}
	records.Status.Value = stored.Status{Leader: leader, Term: term, Gate: "open"}
	records.Members = []stored.Host{{Name: leader, Rec: record.Rec[stored.Member]{Value: stored.Member{Role: "primary"}}}}
	return ha.NodeStatus{At: time.Unix(1000, 0).UTC(), Records: records}
}

// eventClient is a client of GET /events.
type eventClient struct {
	t      *testing.T
	body   io.Closer
	lines  *bufio.Scanner
	cancel context.CancelFunc
}

// follow requests the events after the given position.
func follow(t *testing.T, url, after string) *eventClient {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, url+"/events", nil)
	require.NoError(t, err)
	if after != "" {
		r.Header.Set("Last-Event-ID", after)
	}
	response, err := http.DefaultClient.Do(r) //nolint:bodyclose // closed by eventClient.close
	require.NoError(t, err)
	require.Equal(t, 200, response.StatusCode)
	require.Equal(t, "text/event-stream; charset=utf-8", response.Header.Get("Content-Type"))
	s := &eventClient{t: t, body: response.Body, lines: bufio.NewScanner(response.Body), cancel: cancel}
	t.Cleanup(s.close)
	return s
}

func (s *eventClient) close() {
	s.cancel()
	_ = s.body.Close()
}

// next returns the next event.
func (s *eventClient) next() api.Event {
	s.t.Helper()
	var id, kind string
	for s.lines.Scan() {
		line := s.lines.Text()
		if value, is := strings.CutPrefix(line, "id: "); is {
			id = value
		}
		if value, is := strings.CutPrefix(line, "event: "); is {
			kind = value
		}
		if data, is := strings.CutPrefix(line, "data: "); is {
			var e api.Event
			require.NoError(s.t, json.Unmarshal([]byte(data), &e))
			require.Equal(s.t, id, e.ID)
			require.Equal(s.t, kind, string(e.Type))
			return e
		}
	}
	require.NoError(s.t, s.lines.Err())
	require.FailNow(s.t, "the stream has ended")
	return api.Event{}
}

// brief formats an event without its position and time.
func brief(e api.Event) string {
	return strings.Join([]string{string(e.Type), e.Node, e.State, e.Text}, "|")
}

// TestEvents verifies that a client can resume after a disconnection, and is told if that is not
// possible.
func TestEvents(t *testing.T) {
	t.Parallel()
	feed := api.NewFeed()
	server, err := api.Listen(t.Context(), api.ServerConfig{Address: "127.0.0.1:0"})
	require.NoError(t, err)
	handler := newHandler(t, api.HandlerConfig{Promiser: member(alwaysPromise), Feed: feed})
	served := make(chan error, 1)
	go func() { served <- server.Serve(handler) }()
	url := api.URL(server.Addr().String(), false)

	first := follow(t, url, "")
	require.Equal(t, "state||begun|the cluster records have not been read yet", brief(first.next()))
	feed.Note(ha.NodeStatus{})
	feed.Note(statusWithLeader("a", 7))
	second := follow(t, url, "")
	start := second.next()
	require.Equal(t, "state|a|over|a is the leader", brief(start))
	require.Equal(t, [2]uint64{7, 3}, [2]uint64{start.Term, uint64(start.Timeline)})

	gone := statusWithLeader("a", 7)
	gone.Records.Leader = stored.Lock{}
	feed.Note(gone)
	feed.Note(gone)
	begun := second.next()
	require.Equal(t, "outage|a|begun|no primary is accepting connections: no node holds the leader lock", brief(begun))
	require.Equal(t, begun, first.next(), "all clients must get the same events")
	second.close()
	back := statusWithLeader("b", 8)
	back.At = back.At.Add(2500 * time.Millisecond)
	feed.Note(back)

	rest := []string{
		"leader|||there is no leader", "election|b|taken|election finished", "leader|b||b is the leader", "role|a||a is offline", "role|b|primary|b is primary",
		"outage|b|over|b is accepting connections after an outage of at least 2.5s",
	}
	again := follow(t, url, begun.ID)
	for _, want := range rest {
		e := again.next()
		require.Equal(t, want, brief(e))
		require.Equal(t, e, first.next())
	}
	require.Equal(t, "state|b|over|b is the leader; events after \"elsewhere-7\" are not available on this node", brief(follow(t, url, "elsewhere-7").next()))
	away := statusWithLeader("b", 8)
	for n := range 3000 {
		if away.StoreErr = ""; n%2 == 0 {
			away.StoreErr = errors.New("no route").Error()
		}
		feed.Note(away)
	}
	require.Contains(t, follow(t, url, begun.ID).next().Text, "not available", "the position has been discarded")

	require.NoError(t, server.Close(within(t, testTimeout)), "Close must end the streams")
	require.NoError(t, <-served)
}

// TestNewClusterHasNoOutage verifies that the wait for the first primary is not called an outage.
func TestNewClusterHasNoOutage(t *testing.T) {
	t.Parallel()
	feed := api.NewFeed()
	server := httptest.NewServer(newHandler(t, api.HandlerConfig{Promiser: member(alwaysPromise), Feed: feed}))
	t.Cleanup(server.Close)
	first := statusWithLeader("a", 1)
	feed.Note(ha.NodeStatus{At: first.At.Add(-time.Minute), Records: &stored.Cluster{}})
	feed.Note(first)
	events := follow(t, server.URL, "begin")
	e := events.next()
	for e.Type != api.EventOutage {
		e = events.next()
	}
	require.Equal(t, "outage|a|over|a is accepting connections", brief(e))
}

// TestPolledEvents verifies the JSON form of the events, with a restart and a canceled switchover.
func TestPolledEvents(t *testing.T) {
	t.Parallel()
	feed := api.NewFeed()
	handler := newHandler(t, api.HandlerConfig{Promiser: member(alwaysPromise), Feed: feed})
	position := "begin"
	poll := func() (texts []string) {
		r := httptest.NewRequestWithContext(local("127.0.0.1"), http.MethodGet, "/events?stream=false&after="+position, nil)
		var events []api.Event
		require.NoError(t, json.Unmarshal(do(handler, r).Body.Bytes(), &events))
		require.NotNil(t, events)
		for _, e := range events {
			position = e.ID
			texts = append(texts, brief(e))
		}
		return texts
	}
	status := statusWithLeader("a", 7)
	status.Name = "a"
	note := func(started time.Time) {
		status.Server.StartedAt = started
		feed.Note(status)
	}
	note(time.Time{})
	require.Equal(t, []string{"state|a|over|a is the leader"}, poll())
	note(time.Unix(1, 0))
	note(time.Time{})
	note(time.Unix(1, 0))
	require.Empty(t, poll(), "neither the first start nor a failed status query is a restart")
	note(time.Time{})
	note(time.Unix(2, 0))
	require.Equal(t, []string{"restart|a||PostgreSQL on a has restarted"}, poll())

	status.Records.SwitchoverState.Value = record.SwitchoverFailed
	status.Records.Switchover.Value.Reason = stored.SwitchoverCanceled
	feed.Note(status)
	require.Equal(t, []string{"switchover||failed|switchover canceled before it started"}, poll())
}

// TestEventsOfACluster verifies the events that an uninvolved node reports for a switchover.
func TestEventsOfACluster(t *testing.T) {
	t.Parallel()
	simulate(t, func(s *simulated) {
		stream := s.begin("c", http.MethodGet, "/events", "")
		answer := s.ask("a", http.MethodPost, "/switchover", `{"leader":"a","candidate":"b"}`)
		require.Equal(t, 200, answer.status, answer.body)
		s.await("a healthy cluster", s.healthy)
		s.RunFor(5 * time.Second)
		stream.cancel()
		s.await("the end of the stream", stream.answered)
		var seen []string
		for line := range strings.Lines(stream.answer.body) {
			if data, is := strings.CutPrefix(line, "data: "); is {
				var e api.Event
				require.NoError(t, json.Unmarshal([]byte(data), &e))
				seen = append(seen, string(e.Type)+" "+e.Node+" "+e.State)
			}
		}
		require.Equal(t, "state a over", seen[0])
		require.Subset(t, seen, []string{"outage a begun", "leader b ", "role b primary", "role a replica", "switchover b done", "outage b over"})
	})
}
