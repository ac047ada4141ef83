package timing_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/timing"
)

func TestTimingDefaults(t *testing.T) {
	t.Parallel()
	require.Equal(t, timing.Timing{
		TTL: 10 * time.Second, RenewEvery: 3 * time.Second, Margin: 2 * time.Second,
		Observe: time.Second, Request: 2 * time.Second, RemovalDelay: 5 * time.Second,
		ElectionTimeout: 10 * time.Second, Silence: time.Second, Hang: 2 * time.Second, MaxDrift: 0.01,
	}, timing.Timing{}.Defaults())
	require.NoError(t, timing.Timing{}.Defaults().Validate())
	given := timing.Timing{TTL: 3 * time.Second, RenewEvery: time.Second, Margin: time.Second / 2}
	require.Equal(t, time.Second, given.Defaults().Request, "the request timeout must not exceed the renewal interval")
	require.NoError(t, given.Defaults().Validate())
}

func TestTimingValidate(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name   string
		timing timing.Timing
		want   string
	}{
		{"margin", timing.Timing{Margin: 5 * time.Second}, "margin 5s + 2 × renew 3s = 11s ≥ ttl 10s"},
		{"ttl", timing.Timing{TTL: 8 * time.Second}, "margin 2s + 2 × renew 3s = 8s ≥ ttl 8s"},
		{"drift", timing.Timing{TTL: 8100 * time.Millisecond}, "margin 2s + 2 × renew 3s = 8s ≥ 7.93"},
		{"request", timing.Timing{Request: 4 * time.Second}, "request 4s > renew 3s"},
		{"observe", timing.Timing{Observe: 10 * time.Second}, "observe 10s ≥ ttl 10s"},
		{"election", timing.Timing{ElectionTimeout: 5 * time.Second}, "observe 1s + 2 × request 2s = 5s ≥ election timeout 5s"},
		{"negative", timing.Timing{RemovalDelay: -1}, "removal delay must be positive, got -1ns"},
		{"percent", timing.Timing{MaxDrift: 1}, "max drift 1 must be a fraction"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			require.ErrorContains(t, tc.timing.Defaults().Validate(), tc.want)
		})
	}
	require.Error(t, timing.Timing{}.Validate(), "zero fields are invalid without Defaults")
}
