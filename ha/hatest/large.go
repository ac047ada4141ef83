package hatest

import (
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/pgmodel"
	"github.com/pghad/pghad/pg"
)

// largeOperations lists what the incident "large NODE OPERATION DURATION" can prolong. Unlike a hung
// operation, such an operation reports progress the whole time.
var largeOperations = []string{"startup", "replay", "checkpoint", "shutdown", "promotion", "copy"}

// largeServer is the state of the "large" incidents on one host.
type largeServer struct {
	takes       map[string]time.Duration // by operation
	replayed    uint64                   // the generation of the server that has done its long replay
	interrupted int                      // the number of long operations that did not finish
}

// large prolongs an operation of a host's server.
func (s *simulation) large(i Incident, h *host) (undo func()) {
	takes, err := time.ParseDuration(i.Args[2])
	if err != nil || !slices.Contains(largeOperations, i.Args[1]) {
		return nil
	}
	if h.large.takes == nil {
		h.large.takes = map[string]time.Duration{}
	}
	h.large.takes[i.Args[1]] = takes
	s.longestOperation = max(s.longestOperation, takes)
	return func() { delete(h.large.takes, i.Args[1]) }
}

// operationOf returns the entry of largeOperations that an event completes, or "".
func (s *servers) operationOf(e pgmodel.Event, h *host) string {
	server := s.cluster.Server(e.Node)
	switch e.Process + "/" + e.Action {
	case "startup/consistent":
		return "startup"
	case "startup/end of local WAL":
		if !server.Signal {
			return "startup"
		}
		if h.large.replayed != server.Generation { // the event recurs while a standby waits for WAL
			h.large.replayed = server.Generation
			return "replay"
		}
	case "checkpointer/end":
		return "checkpoint"
	case "checkpointer/shutdown checkpoint":
		return "shutdown"
	case "postmaster/exit":
		if server.Signal {
			return "shutdown"
		}
	case "startup/end of recovery":
		return "promotion"
	}
	return ""
}

// prolong returns the additional duration of an event that has just become possible.
func (s *servers) prolong(p *pending) time.Duration {
	if len(p.host.large.takes) == 0 {
		return 0
	}
	takes := p.host.large.takes[s.operationOf(p.event, p.host)]
	p.long = takes > 0
	return takes
}

// prolongCopy returns the additional duration of an agent's operation on the host's server.
func (h *host) prolongCopy(effect string) time.Duration {
	if slices.Contains([]string{"rewind/end", "clone/swap", "beside/swap"}, effect) {
		return h.large.takes["copy"]
	}
	return 0
}

// work returns the counters of a host's server, which advance during a long operation.
func (s *servers) work(h *host) (work pg.Work) {
	for _, plans := range s.plans {
		for _, p := range plans {
			if !p.long || p.gone || p.host != h {
				continue
			}
			counter := &work.Checkpoint
			if strings.HasPrefix(p.event.Process, "startup") {
				counter = &work.Recovery
			}
			*counter = uint64(s.world.Now() / time.Millisecond) //nolint:gosec // not negative
		}
	}
	return work
}

// Work implements pg.Controller.
func (c *controller) Work() pg.Work { return c.servers.work(c.host) }

// working reports whether any server is in a long operation.
func (s *servers) working() bool {
	return slices.ContainsFunc(s.world.withServers(), func(h *host) bool { return s.work(h) != pg.Work{} })
}

// drawLargeServers makes some operations take up to minutes in one open plan in eight.
func drawLargeServers(p *Plan, r *rand.Rand) {
	// The record must be true without the module, so most plans omit it. Only the module can limit the
	// time until commits wait if a checkpoint is long.
	p.withoutModule = true
	if r.IntN(8) > 0 || len(p.Expect) > 0 {
		return
	}
	for _, node := range p.nodeNames() {
		for _, operation := range largeOperations {
			if r.IntN(3) == 0 && node != p.witness {
				takes := logUniform(r, 3*time.Second, 3*time.Minute).Round(time.Millisecond)
				p.Incidents = append(p.Incidents, Incident{At: warmUp, Verb: "large", Args: []string{node, operation, takes.String()}, For: p.Length})
				p.withoutModule = p.withoutModule && operation != "checkpoint"
			}
		}
	}
}
