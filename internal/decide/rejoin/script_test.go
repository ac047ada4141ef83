package rejoin_test

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/decide/rejoin"
	"github.com/pghad/pghad/internal/test/script"
	"github.com/pghad/pghad/pg"
)

// story simulates a node that rejoins a primary. See testdata.
type story struct {
	view  rejoin.View
	spare rejoin.SpareView
	aside rejoin.AsideView
}

// TestScripts runs testdata/*.txt. The commands "node", "primary" and "settle" are followed by
// indented lines with the node's plan, the primary's answer, and the step for the two data
// directories.
func TestScripts(t *testing.T) {
	t.Parallel()
	script.Stories(t, "testdata/*.txt", func(t *testing.T) func([]string) string {
		t.Helper()
		s := &story{
			view: rejoin.View{
				CanAskPrimary: true,
				HasData:       true, Remote: pg.Lineage{Timeline: 4, History: pg.History{{Timeline: 3, At: 0x148}}},
				Expected: 4, Checkpointed: 4, Recorded: true,
			},
			spare: rejoin.SpareView{Patience: 15 * time.Second},
		}
		return func(words []string) string {
			output, err := s.execute(words)
			require.NoError(t, err, words)
			return output
		}
	})
}

// execute runs one command and returns its output.
func (s *story) execute(words []string) (output string, err error) {
	rest := strings.Join(words[1:], " ")
	on := rest != "no"
	switch words[0] {
	case "holds": // timeline lsn
		var timeline uint64
		if timeline, err = strconv.ParseUint(words[1], 10, 32); err == nil {
			s.view.Own.Timeline = pg.Timeline(timeline)
			s.view.Own.LSN, err = pg.ParseLSN(words[2])
		}
	case "recorded":
		s.view.Recorded = on
	case "election": // open, no
		s.view.ElectionOpen = on
	case "told": // spared, beside, nothing
		s.view.MayDiscardData, s.view.MustCloneAlongside = rest == "spared", rest == "beside"
	case "no-room":
		s.view.AlongsideCloneProblem = rest
	case "room":
		s.view.AlongsideCloneProblem = ""
	case "no-stream":
		s.view.NoStream = rest
	case "quorum": // k
		s.spare.K, err = strconv.Atoi(rest)
	case "others": // flushed streaming resting
		_, err = fmt.Sscan(rest, &s.spare.Flushed, &s.spare.Streaming, &s.spare.Resting)
	case "waited":
		s.spare.Waited, err = time.ParseDuration(rest)
	case "admitted":
		s.spare.Admitted = on
	case "pending":
		s.spare.Rebuilding = on
	case "aside": // none, vote, given up
		s.aside.Aside = rejoin.Aside(strings.TrimPrefix(rest, "none"))
	case "kept":
		s.aside.Kept = on
	case "copy": // the term in which the clone was made
		s.aside.Source, err = strconv.ParseUint(rest, 10, 64)
	case "term":
		s.aside.Term, err = strconv.ParseUint(rest, 10, 64)
	case "past":
		s.aside.Past = on
	case "copy-would":
		s.aside.Next = rejoin.Action(rest)
	case "node":
		return rejoin.Decide(s.view).String(), nil
	case "primary":
		switch {
		case rejoin.Spared(s.spare):
			return "spared", nil
		case rejoin.MustAcknowledge(s.spare):
			return "beside", nil
		}
		return "no answer", nil
	case "settle":
		return rejoin.Settle(s.aside).String(), nil
	default:
		return "", fmt.Errorf("unknown command %q", words[0])
	}
	return "", err
}
