package main

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestReport verifies that labels neither overlap nor leave the chart on a crowded timeline, and
// that the report is self-contained.
func TestReport(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(1, 0))
	line := timeline{End: 200, Healed: 180, Nodes: []lane{{Name: "a", Marks: []mark{{To: 200, Kind: statePrimary}}}}}
	for n := range 120 {
		at := random.Float64() * 190
		one := mark{From: at, To: at + random.Float64()*9, Kind: "fault", Label: fmt.Sprintf("%d dcs-freeze-leader", n), Title: "<told>"}
		line.Faults = append(line.Faults, one)
		line.Writes = append(line.Writes, mark{From: at, To: at + random.Float64(), Kind: "outage", Label: "1.0 s"})
		if n%5 == 0 {
			line.TermStarts = append(line.TermStarts, mark{From: at, To: at, Label: "b · failover"})
		}
	}
	strips := line.strips()
	require.Len(t, strips, 5)
	for _, s := range strips {
		for i, text := range s.Texts {
			require.GreaterOrEqual(t, text.X, 0.0)
			require.Less(t, text.Y, s.Height)
			if text.Class == "inside" { // it is inside its bar, and real outages do not overlap
				continue
			}
			require.LessOrEqual(t, text.X+width(text), s.Width+1, "%s: %+v", s.Heading, text)
			for _, other := range s.Texts[:i] {
				apart := text.X+width(text) <= other.X || other.X+width(other) <= text.X || text.Y != other.Y
				require.True(t, apart || other.Class == "inside", "%s: %+v overlaps %+v", s.Heading, text, other)
			}
		}
	}
	path := filepath.Join(t.TempDir(), "report.html")
	require.NoError(t, result{Verdict: verdictOK, timeline: line}.writeReport(path))
	page, err := os.ReadFile(path)
	require.NoError(t, err)
	require.Contains(t, string(page), "&lt;told&gt;")
	require.NotRegexp(t, `(?i)https?://|src=|<link|@import|url\(`, string(page))
}

func width(text shape) float64 { return float64(len([]rune(text.Text))) * letterWidth }
