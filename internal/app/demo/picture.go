package demo

import (
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/pghad/pghad/ha/view"
	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/inspect"
	"github.com/pghad/pghad/internal/test/workload"
)

// events holds the most recent event lines. It is safe for concurrent use.
type events struct {
	mu    sync.Mutex
	most  int
	lines []string
	total int
}

func (e *events) add(line string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.lines = append(e.lines, line)
	e.lines = e.lines[max(0, len(e.lines)-e.most):]
	e.total++
}

// last returns the retained lines and the total number of lines ever added.
func (e *events) last() (lines []string, total int) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return append([]string(nil), e.lines...), e.total
}

// picture is one frame of the live view.
type picture struct {
	View    clusterview.View
	Stale   bool // the store is unavailable, and View is the last known state
	Looks   []workload.Look
	Down    map[string]bool // nodes whose agent is not running
	Counts  workload.Counts
	Rate    float64 // acknowledged rows per second
	Open    time.Duration
	Longest time.Duration
	Events  []string
}

const keysLine = "kill: p postmaster  a agent  n node   r restart   s switchover   d stop/start the store   q quit"

// haproxyKey is appended to keysLine if HAProxy is in use.
const haproxyKey = "   h stop/start HAProxy"

// nodeFormat is the format of a row in the table of nodes.
const nodeFormat = "%-6s %-9s %-10s %10s  %-8s %s"

// lines renders the picture. The output is deterministic.
func (p picture) lines() []string {
	leader := p.View.Leader
	if leader == "" {
		leader = "none"
	}
	news := quorumText(p.View)
	if p.Stale {
		news = "store unavailable; showing the last known state"
	}
	lines := []string{
		fmt.Sprintf("leader %-8s term %-4d timeline %-4d %s", leader, p.View.Term, p.View.Timeline, news),
		"",
		fmt.Sprintf(nodeFormat, "node", "role", "state", "lag", "quorum", "waits for"),
	}
	head := p.head()
	for _, look := range p.Looks {
		lines = append(lines, p.nodeLine(look, head))
	}
	for _, node := range p.View.Nodes {
		if node.Role == inspect.Witness {
			lines = append(lines, witnessLine(node))
		}
	}
	lines = append(
		lines, "",
		fmt.Sprintf("rows: %s, %.0f per second", p.Counts, p.Rate),
		fmt.Sprintf("outage: %s now, longest %s", milliseconds(p.Open), milliseconds(p.Longest)),
		"",
	)
	lines = append(lines, p.Events...)
	for i, line := range lines {
		lines[i] = strings.TrimRight(line, " ")
	}
	return lines
}

// head returns the primary's current WAL position.
func (p picture) head() uint64 {
	var head uint64
	for _, look := range p.Looks {
		if look.Primary {
			head = max(head, look.LSN)
		}
	}
	return head
}

func (p picture) nodeLine(look workload.Look, head uint64) string {
	node, _ := p.View.Node(look.Node)
	role := "standby"
	state := "waiting"
	lag := ""
	switch {
	case p.Down[look.Node] && look.Err != "":
		role = "-"
		state = "killed"
	case look.Err != "":
		role = "-"
		state = "no answer"
	case look.Primary:
		role = "primary"
		state = "running"
	case look.Receiving:
		state = "streaming"
	}
	if p.Down[look.Node] && look.Err == "" {
		state = "no agent"
	}
	if role == "standby" && head > 0 {
		lag = fmt.Sprintf("%d B", max(head, look.LSN)-look.LSN)
	}
	return fmt.Sprintf(nodeFormat, look.Node, role, state, lag, node.Quorum, node.Why)
}

// witnessLine describes a witness from the records, because it answers no queries.
func witnessLine(node view.Node) string {
	lag := ""
	if node.Lag != nil {
		lag = fmt.Sprintf("%d B", *node.Lag)
	}
	return fmt.Sprintf(nodeFormat, node.Name, node.Role, node.State, lag, node.Quorum, node.Why)
}

func quorumText(view clusterview.View) string {
	if view.Quorum == nil {
		return ""
	}
	names := make([]string, len(view.Quorum.Members))
	for i, member := range view.Quorum.Members {
		names[i] = member.Node
	}
	return fmt.Sprintf("commits wait for %d of %s", view.Quorum.K, strings.Join(names, ", "))
}

func milliseconds(d time.Duration) string { return fmt.Sprintf("%d ms", d.Milliseconds()) }
