package cascade_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/decide/cascade"
	"github.com/pghad/pghad/internal/test/script"
)

// TestScripts runs the cases of testdata/decide.txt.
func TestScripts(t *testing.T) {
	t.Parallel()
	script.Cases(t, "testdata/decide.txt", func(t *testing.T, body string) string {
		return cascade.Decide(view(t, body)).String()
	})
}

// view parses the lines of a case for node d in a cluster whose primary is a.
func view(t *testing.T, body string) cascade.View {
	t.Helper()
	v := cascade.View{Self: "d", Primary: "a", Delay: 5 * time.Second}
	for line := range strings.SplitSeq(body, "\n") {
		word, rest, _ := strings.Cut(line, " ")
		switch word {
		case "source":
			v.Source = rest
		case "primary":
			v.Primary = rest
		case "current":
			v.Current, v.Dry = strings.TrimSuffix(rest, " dry"), strings.HasSuffix(rest, " dry")
		case "refused":
			v.Refused = rest
		case "recorded":
			v.Recorded = true
		case "incomplete":
			v.Incomplete = true
		case "usable", "in":
			var err error
			v.Usable = word == "usable"
			v.Stood, err = time.ParseDuration(strings.TrimPrefix(strings.TrimPrefix(rest, "trouble for "), "for "))
			require.NoError(t, err)
		default: // NAME [to SOURCE] streams NODE | NAME rests
			words := strings.Fields(line)
			p := cascade.Peer{Name: words[0]}
			if words[1] == "to" {
				p.Source = words[2]
				words = words[2:]
			}
			if words[1] == "streams" {
				p.Follows, p.Streams = words[2], true
			} else {
				require.Equal(t, "rests", words[1], line)
			}
			v.Peers = append(v.Peers, p)
		}
	}
	return v
}
