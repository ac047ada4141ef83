package hatest_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/hatest"
	"github.com/pghad/pghad/internal/test/prove"
)

// TestExpectationsCanFail negates the expectations of stored plans and verifies that all of them
// then fail.
func TestExpectationsCanFail(t *testing.T) {
	prove.OnlyExhaustive(t)
	files, err := filepath.Glob("testdata/plans/*.plan")
	require.NoError(t, err)
	for n, file := range files {
		name := strings.TrimSuffix(filepath.Base(file), ".plan")
		if n%prove.Size(64, 8) != 0 && !*sweep {
			continue
		}
		t.Run(name, func(t *testing.T) {
			p := readPlan(t, name)
			for i, e := range p.Expect {
				p.Expect[i] = e.Contrary()
			}
			r := simulate(t, p)
			var unmet []string
			for _, v := range r.Unmet {
				text, _, _ := strings.Cut(v.Text, ": got ")
				unmet = append(unmet, text)
			}
			for _, e := range p.Expect {
				require.Contains(t, unmet, e.String())
			}
		})
	}
}

func TestParseExpectations(t *testing.T) {
	t.Parallel()
	good := hatest.NewPlan(1).String()
	for _, line := range []string{
		"expect leader a",
		"expect at 20s quorum +b",
		"expect from 10s until 20s acks a 0",
		"expect from 10s by 20s says b needs 2 votes",
		"expect running 2+",
	} {
		p, err := hatest.ParsePlan(good + line + "\n")
		require.NoError(t, err)
		require.Equal(t, line, p.Expect[0].String())
	}
}

// TestEndWhileSuspended verifies that a run terminates while a host is suspended, although that
// host's goroutines are waiting on a stopped clock.
func TestEndWhileSuspended(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("testdata/ends-while-suspended.plan")
	require.NoError(t, err)
	p, err := hatest.ParsePlan(string(text))
	require.NoError(t, err)
	require.Nil(t, simulate(t, p).Violation)
}
