package hatest_test

import (
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/hatest"
	"github.com/pghad/pghad/internal/stored"
)

// failoverPlan disconnects the primary of a three-node cluster while a client is writing.
const failoverPlan = `
seed 1
nodes 3
clients 1 every=200ms
length 24s
servers slowdown=1 retry=200ms
timing ttl=10s renew=3s margin=2s observe=1s request=2s removal=5s election=10s silence=1s
network min=1ms max=1ms
mode quorum

at 6s isolate a for 14s
`

// failoverTranscript lists the actions of a, b and c under failoverPlan. A "store" line is one
// committed transaction, and a "server" line is an operation on the node's PostgreSQL server.
// Status updates, lease renewals and the replicas' own locks are left out. The numbers in the
// comments are the steps of "A failover through the code" in ARCHITECTURE.md, and docs/protocol.md
// describes the keys.
const failoverTranscript = `
# 1. The healthy primary a waives the lease of its lock, which enables fast failover. A new member
# leaves the waiver in place.
a store   quorum: a + ANY 1 (b), deposable
a store   quorum: a + ANY 1 (b, c), deposable
- the network of a fails

# 2, 3. The promises not to vote expire, first on the primary and then on the members.
a server  suspend
b store   members/b: suspects the primary of term 1
c store   members/c: suspects the primary of term 1

# 4. b becomes the coordinator and deposes a, whose lock has not expired yet.
b store   epoch_manager: acquire
          failover_state: election 2, fencing
          leader: delete

# 5. Each member isolates its server before it votes, so a cannot get another commit acknowledged.
c server  stop receiving WAL
b server  stop receiving WAL
b store   election/2/b: WAL ends at 0/1001128
c store   election/2/c: WAL ends at 0/1001128

# 6. Every acknowledged commit is on b or c. Their positions are equal, so the name decides.
b store   failover_state: election 2, won by b

# 7. The winner isolates its server again, in case it has restarted, and then takes the lock.
b server  stop receiving WAL
b store   leader: acquire
          failover_state: election 2, taken by b
          quorum: b + ANY 1 (a, c)
          history: term 2 reserves timeline 2
          current_promoting_host: b

# 8 to 10. Clients can connect only after c has followed b onto the new timeline.
b server  promote
c server  set the upstream
b store   history: timeline 2 begins at 0/1001128
          timeline: 2
b server  open client access
b store   epoch_manager: delete

# 11. b rewrites the quorum unchanged, so that no earlier write can still apply. Later it removes a.
b store   quorum: b + ANY 1 (a, c)
b store   quorum: b + ANY 1 (c)

# 1 again. Node a looks like a spare replica until its locks expire, so b waives its lease for that time.
b store   quorum: b + ANY 1 (c), deposable
b store   quorum: b + ANY 1 (c)

# 2 again. One TTL after the suspension, a stops its server.
a server  immediate shutdown
- the network of a returns

# 12. a starts as a standby, so b enables fast failover again. Then a finds that it has WAL that b lacks.
a server  start
b store   quorum: b + ANY 1 (c), deposable
a server  fast shutdown
a server  rewind
a server  start
a server  set the upstream

# 11 again. b adds a to the quorum.
b store   quorum: b + ANY 1 (a, c), deposable
`

// TestFailoverTranscript runs three unmodified nodes in the simulator and compares what they do
// with failoverTranscript. The order is one of several valid ones. If a change to the timing of the
// code selects another, update the transcript and its comments.
func TestFailoverTranscript(t *testing.T) {
	t.Parallel()
	plan, err := hatest.ParsePlan(failoverPlan)
	require.NoError(t, err)
	var got transcript
	node := hatest.NodeAgent(plan)
	result := hatest.SimulateAgent(t, plan, func(ctx context.Context, env hatest.Env) error {
		env.Store = transcribedStore{Store: env.Store, node: env.Name, out: &got}
		return node(ctx, env)
	}, &got)
	require.Nil(t, result.Violation)

	want := slices.DeleteFunc(strings.Split(failoverTranscript, "\n"), func(line string) bool {
		return line == "" || strings.HasPrefix(line, "#")
	})
	require.Equal(t, strings.Join(want, "\n"), strings.Join(got.lines, "\n"))
}

// transcript collects the lines of failoverTranscript, from the first waiver until the end of the
// plan.
type transcript struct {
	mu    sync.Mutex
	lines []string
	ended bool
}

func (tr *transcript) add(line string) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	if !tr.ended && (len(tr.lines) > 0 || strings.Contains(line, "deposable")) {
		tr.lines = append(tr.lines, line)
	}
}

// serverOperations names the operations of the PostgreSQL model that the transcript shows.
var serverOperations = map[string]string{
	"suspend": "suspend", "fence/reload": "stop receiving WAL", "promote/signal": "promote",
	"standby/settings": "set the upstream", "gate/open": "open client access",
	"stop/signal-immediate": "immediate shutdown", "stop/signal-fast": "fast shutdown",
	"start/launch": "start", "rewind/copy": "rewind",
}

// Write receives one line of the simulator's own transcript.
func (tr *transcript) Write(line []byte) (int, error) {
	switch words := strings.Fields(string(line)); {
	case len(words) < 4:
	case words[1] == "---" && words[2] == "end":
		tr.add("- the network of a returns")
	case words[1] == "---":
		tr.add("- the network of a fails")
	case words[1] == "===":
		tr.mu.Lock()
		defer tr.mu.Unlock()
		tr.ended = true
	case words[2] == "does" && serverOperations[words[3]] != "":
		node, _, _ := strings.Cut(words[1], ".")
		tr.add(node + " server  " + serverOperations[words[3]])
	}
	return len(line), nil
}

// transcribedStore adds a node's successful transactions to a transcript.
type transcribedStore struct {
	dcs.Store

	node string
	out  *transcript
}

// incarnation matches the suffix that follows a node's name in the records.
var incarnation = regexp.MustCompile(`\.[0-9a-f]{8}\b`)

func (s transcribedStore) Commit(ctx context.Context, txn dcs.Txn) (dcs.Revision, error) {
	revision, err := s.Store.Commit(ctx, txn)
	var writes []string
	for _, op := range txn.Then {
		if text := describeWrite(op); text != "" {
			writes = append(writes, incarnation.ReplaceAllString(text, ""))
		}
	}
	if err == nil && len(writes) > 0 {
		s.out.add(s.node + " store   " + strings.Join(writes, "\n          "))
	}
	return revision, err
}

// describeWrite summarizes a write, or returns "" if the transcript leaves it out.
func describeWrite(op dcs.Op) string {
	key := strings.TrimPrefix(op.Key, "/service/sim/")
	switch {
	case key == "leader" || key == "epoch_manager":
		if op.Delete {
			return key + ": delete"
		}
		return key + ": acquire"
	case op.Delete:
	case key == "quorum":
		recorded := decodeWrite[stored.Quorum](op)
		if recorded.Deposable {
			return fmt.Sprintf("%s: %s, deposable", key, recorded.Config)
		}
		return fmt.Sprintf("%s: %s", key, recorded.Config)
	case key == "failover_state":
		state := decodeWrite[stored.FailoverState](op)
		if state.Phase == stored.PhaseFencing {
			return fmt.Sprintf("%s: election %d, %s", key, state.ID, state.Phase)
		}
		return fmt.Sprintf("%s: election %d, %s by %s", key, state.ID, state.Phase, state.Winner)
	case key == "history":
		history := decodeWrite[stored.History](op)
		term := history[len(history)-1]
		if term.SwitchAt == 0 {
			return fmt.Sprintf("%s: term %d reserves timeline %d", key, term.ID, term.Timeline)
		}
		return fmt.Sprintf("%s: timeline %d begins at %s", key, term.Timeline, term.SwitchAt)
	case key == "timeline":
		return fmt.Sprintf("%s: %s", key, op.Value)
	case key == "current_promoting_host":
		return key + ": " + decodeWrite[stored.Promoting](op).Host
	case strings.HasPrefix(key, "election/"):
		return fmt.Sprintf("%s: WAL ends at %s", key, decodeWrite[stored.Vote](op).Position.LSN)
	case strings.HasPrefix(key, "members/"):
		if term := decodeWrite[stored.Member](op).Missing; term != 0 {
			return fmt.Sprintf("%s: suspects the primary of term %d", key, term)
		}
	}
	return ""
}

func decodeWrite[T any](op dcs.Op) T {
	var value T
	if err := json.Unmarshal(op.Value, &value); err != nil {
		panic(fmt.Errorf("could not decode %s: %w", op.Key, err))
	}
	return value
}
