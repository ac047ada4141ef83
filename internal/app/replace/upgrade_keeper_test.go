package replace

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/prove"
)

// upgraderWith returns an online upgrade whose replicas a, b and so on respond with the given handlers.
// A nil handler stands for an agent that has exited. Every record shows a replica that has all WAL.
func upgraderWith(t *testing.T, reuse string, agents ...http.HandlerFunc) *upgrader {
	t.Helper()
	u := &upgrader{replacer: &replacer{}, nodes: map[string]Readiness{}, peers: api.NewClient(api.ClientConfig{})}
	t.Cleanup(u.peers.Close)
	u.Say, u.end.LSN, u.upgrade.NeedsReuse = func(string) {}, 100, true
	for i, agent := range agents {
		name, server := string(rune('a'+i)), httptest.NewUnstartedServer(agent)
		if agent == nil {
			server.Config.Handler = http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) })
		}
		server.Start()
		t.Cleanup(server.Close)
		member := stored.Host{
			Name:  name,
			Value: stored.Member{APIURL: server.URL, Received: 100, Replayed: 100},
		}
		u.records.Members = append(u.records.Members, member)
		u.records.Quorum.Value.Members = append(u.records.Quorum.Value.Members, quorum.Member{Node: name})
		u.nodes[name] = Readiness{Reuse: reuse}
	}
	return u
}

func replicaAt(replayed int) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"xlog": {"received_location": 100, "replayed_location": %d}}`, replayed)
	}
}

func frozenAgent(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }

func TestKeeperIsChosenAmongLiveReplicas(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		reuse  string
		agents []http.HandlerFunc
		keeper string
	}{
		"both respond":             {reuseLink, []http.HandlerFunc{replicaAt(100), replicaAt(100)}, "a"},
		"one has not replayed":     {reuseLink, []http.HandlerFunc{replicaAt(100), replicaAt(99)}, "b"},
		"one is down":              {reuseLink, []http.HandlerFunc{replicaAt(100), nil}, ""},
		"one of three is down":     {reuseLink, []http.HandlerFunc{nil, replicaAt(100), replicaAt(100)}, "b"},
		"one can retain and reuse": {reuseReflink, []http.HandlerFunc{nil, replicaAt(100)}, "b"},
	} {
		u := upgraderWith(t, c.reuse, c.agents...)
		deadline := time.Now()
		if c.keeper != "" {
			deadline = deadline.Add(time.Minute)
		}
		keeper, err := u.awaitKeeper(t.Context(), u.replicas(), deadline)
		require.Equal(t, c.keeper, keeper, name)
		require.Equal(t, c.keeper == "", err != nil, name)
	}
}

// TestLastCheckOfReplicas loses a replica after a was chosen as the keeper.
func TestLastCheckOfReplicas(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	for name, c := range map[string]struct {
		agents []http.HandlerFunc
		want   error
	}{
		"none":             {[]http.HandlerFunc{replicaAt(100), replicaAt(100)}, nil},
		"a spare one":      {[]http.HandlerFunc{replicaAt(100), frozenAgent, replicaAt(100)}, nil},
		"the keeper":       {[]http.HandlerFunc{nil, replicaAt(100), replicaAt(100)}, admin.ErrRefused},
		"the one to reuse": {[]http.HandlerFunc{replicaAt(100), frozenAgent}, admin.ErrRefused},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			u := upgraderWith(t, reuseLink, c.agents...)
			u.work.Replacement.Keeper = "a"
			require.ErrorIs(t, perform(t.Context(), (&Run{}).upgradeStages(u).placed...), c.want)
		})
	}
}
