package timectx_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/internal/timectx"
)

func TestWhileAdvancing(t *testing.T) {
	const timeout = 8 * time.Second
	for name, test := range map[string]struct {
		works  time.Duration // how long the counter advances
		blocks bool          // the counter blocks afterward
	}{
		"stuck from the start":  {},
		"stuck after an hour":   {works: time.Hour},
		"counter stops working": {works: time.Minute, blocks: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began, release := time.Now(), make(chan struct{})
				defer close(release)
				ctx, cancel := timectx.WhileAdvancing(t.Context(), clock.New(), timeout, "work", func() uint64 {
					if test.blocks && time.Since(began) > test.works {
						<-release
					}
					return uint64(min(time.Since(began), test.works))
				})
				defer cancel()
				<-ctx.Done()
				if late := time.Since(began) - test.works - timeout; late.Abs() > timeout/4 {
					t.Errorf("the context ended %s after the work had stalled for the timeout", late)
				}
				if cause := context.Cause(ctx); !errors.Is(cause, context.DeadlineExceeded) {
					t.Errorf("cause = %v, want a deadline", cause)
				}
			})
		})
	}
}
