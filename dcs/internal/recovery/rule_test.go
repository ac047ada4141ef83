package recovery_test

import (
	"testing"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/internal/recovery"
)

func TestRule(t *testing.T) {
	t.Parallel()
	clk := clock.NewMock()
	var rule recovery.Rule
	failuresUntilStartOver := func(each time.Duration) (n int) {
		for over := false; !over && n < 100; n++ {
			finish := rule.Begin(clk, "write")
			clk.Add(each)
			require.False(t, rule.Begin(clk, "read")(nil))
			over = finish(dcs.ErrAmbiguous)
		}
		return n
	}
	for _, want := range []int{3, 6, 12, 12} {
		require.Equal(t, want, failuresUntilStartOver(time.Second))
	}
	require.False(t, rule.Begin(clk, "write")(dcs.ErrConflict))
	require.Equal(t, 3, failuresUntilStartOver(time.Second), "a conflict is an answer, and ends the backoff")
	require.Equal(t, 2, failuresUntilStartOver(time.Hour), "one failure is never enough")

	first, second := rule.Begin(clk, "read"), rule.Begin(clk, "read")
	clk.Add(time.Hour)
	require.False(t, first(dcs.ErrUnavailable) || second(dcs.ErrUnavailable))
}

func TestKeepLast(t *testing.T) {
	t.Parallel()
	value, failure := "", dcs.ErrDenied
	read := recovery.KeepLast(func() (string, error) { return value, failure })
	_, err := read()
	require.ErrorIs(t, err, failure)
	for _, step := range []struct {
		value   string
		failure error
		want    string
	}{{"old", nil, "old"}, {"ne", dcs.ErrDenied, "old"}, {"new", nil, "new"}} {
		value, failure = step.value, step.failure
		got, err := read()
		require.NoError(t, err)
		require.Equal(t, step.want, got)
	}
}
