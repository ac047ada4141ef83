package demo

import (
	"bytes"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/test/workload"
)

func TestRoute(t *testing.T) {
	t.Parallel()
	names := []string{"a", "b", "c"}
	tests := map[string]struct {
		leaders, targets []string
	}{
		"back to the first":                  {leaders: []string{"a", "b", "c"}, targets: []string{"b", "", "a"}},
		"best candidate is the first leader": {leaders: []string{"a", "b", "a"}, targets: []string{"b", "", "b"}},
		"another first leader":               {leaders: []string{"b", "a", "c"}, targets: []string{"a", "", "b"}},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := route{first: test.leaders[0]}
			for i, leader := range test.leaders {
				require.Equal(t, test.targets[i], r.next(clusterview.View{Leader: leader}, names), "step %d", i+1)
			}
		})
	}
}

func TestCheckSwitchover(t *testing.T) {
	t.Parallel()
	good := Switchover{From: "a", To: "b", Leader: "b", Followed: true, How: "follow"}
	tests := map[string]struct {
		mutate  func(*Switchover)
		refused error
		broken  string
	}{
		"as requested":                 {mutate: func(*Switchover) {}},
		"to the best candidate":        {mutate: func(s *Switchover) { s.To, s.Leader = "", "c" }},
		"not moved":                    {mutate: func(s *Switchover) { s.Leader = "a" }, broken: "a is still the leader"},
		"wrong target":                 {mutate: func(s *Switchover) { s.Leader = "c" }, broken: "c is the leader, but the switchover target was b"},
		"rewound":                      {mutate: func(s *Switchover) { s.Followed, s.How = false, "rewind, follow" }, broken: "a needed a rewind or re-clone to follow b: rewind, follow"},
		"refusal was already reported": {mutate: func(s *Switchover) { s.Leader = "a" }, refused: errors.New("no")},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := &play{stage: &stage{err: &bytes.Buffer{}}}
			s := good
			test.mutate(&s)
			p.checkSwitchover(s, test.refused)
			if test.broken == "" {
				require.Empty(t, p.broken)
				return
			}
			require.Len(t, p.broken, 1)
			require.Contains(t, p.broken[0], test.broken)
		})
	}
}

func TestSummarizeGaps(t *testing.T) {
	t.Parallel()
	ms := func(n int) time.Duration { return time.Duration(n) * time.Millisecond }
	longest, total := summarizeGaps([]workload.Gap{{From: ms(10), To: ms(200)}, {From: ms(300), To: ms(420)}})
	require.Equal(t, int64(190), longest)
	require.Equal(t, int64(310), total)
	longest, total = summarizeGaps(nil)
	require.Zero(t, longest)
	require.Zero(t, total)
}
