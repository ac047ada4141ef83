package hatest

import (
	"math/rand/v2"
	"strconv"
	"time"
)

// setLimit configures a limit, such as max_connections, for the next start of a server.
func (s *simulation) setLimit(i Incident, h *host) (undo func()) {
	limit, err := strconv.Atoi(i.Args[1])
	if err != nil || s.servers.cluster.SetLimit(h.name, limit) != nil {
		return nil
	}
	return func() {}
}

// drawLimits changes the limit of a server and restarts it shortly before some incidents of one plan in
// five. Standbys then stop replaying, either at once or when that server is promoted.
func drawLimits(p *Plan, r *rand.Rand) {
	if r.IntN(5) > 0 || len(p.Incidents) == 0 || len(p.Expect) > 0 {
		return
	}
	for range 1 + r.IntN(3) {
		at := max(warmUp, pick(r, p.Incidents...).At-logUniform(r, 50*time.Millisecond, 20*time.Second)).Round(time.Millisecond)
		node := pick(r, "leader", "leader", "replica1")
		p.Incidents = append(p.Incidents,
			Incident{At: at, Verb: "limit", Args: []string{node, strconv.Itoa(r.IntN(5))}},
			Incident{At: at + time.Millisecond, Verb: "restart", Args: []string{node}})
	}
}
