package api

import (
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/httpcommand"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/watch"
)

// startingLeader has resumed leadership, but has neither a member record nor open client access.
type startingLeader struct{ Promiser }

func (startingLeader) Status() ha.NodeStatus {
	return ha.NodeStatus{Name: "a", Cluster: "orders", Term: 3, Records: &stored.Cluster{}}
}

// TestStartingLeaderIsNotOpen verifies that a watcher does not send clients to such a leader because
// of a replica's outdated report.
func TestStartingLeaderIsNotOpen(t *testing.T) {
	t.Parallel()
	node := startingLeader{}
	handler, err := NewHandler(HandlerConfig{Promiser: node, Health: NodeHealth(node), Cluster: NodeCluster(node), Feed: NewFeed()})
	require.NoError(t, err)
	var polls [2]atomic.Int32
	var urls []string
	for i, serve := range []http.HandlerFunc{handler.ServeHTTP, func(w http.ResponseWriter, _ *http.Request) {
		_, _ = w.Write(httpcommand.Encode(watch.Report{Version: "1", Primary: watch.Server{Node: "a", Address: "127.0.0.1:1", Term: 1, State: watch.Open}}))
	}} {
		agent := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { polls[i].Add(1); serve(w, r) }))
		t.Cleanup(agent.Close)
		urls = append(urls, agent.URL)
	}
	watcher, err := watch.Start(watch.Config{URLs: urls})
	require.NoError(t, err)
	defer watcher.Close()
	require.Eventually(t, func() bool { return polls[0].Load() > 1 && polls[1].Load() > 1 }, time.Minute, time.Millisecond)
	require.Equal(t, watch.Closed, watcher.View().Primary.State)
}
