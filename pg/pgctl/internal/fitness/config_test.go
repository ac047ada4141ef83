package fitness

import (
	"errors"
	"testing"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"
)

func TestVerdictLimitsRepetitions(t *testing.T) {
	t.Parallel()
	var (
		v        verdict
		problems []string
		failure  error
	)
	clk := clock.NewMock()
	runs := func(inputs string) (ran bool) {
		got, err := v.get(clk, inputs, func() ([]string, error) {
			ran = true
			return problems, failure
		})
		require.Equal(t, failure, err)
		require.Equal(t, problems, got)
		return ran
	}
	require.True(t, runs("valid"))
	clk.Add(10 * verdictLifetime)
	require.False(t, runs("valid"))

	problems = []string{"a library is missing"}
	require.True(t, runs("invalid"))
	require.False(t, runs("invalid"))
	clk.Add(verdictLifetime)
	require.True(t, runs("invalid"))

	problems = nil
	failure = errors.New("could not run")
	require.True(t, runs("other"))
	require.True(t, runs("other"), "an error is not a result")
}
