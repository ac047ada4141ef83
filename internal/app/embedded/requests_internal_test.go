package embedded

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/pghad/pghad/internal/timectx"
)

func TestWriteToAFormerLeaderEndsWithAnUnknownOutcome(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		change, takes time.Duration
		want          error
	}{
		"the leader stays":          {change: time.Hour, takes: time.Minute},
		"the new leader commits it": {change: time.Second, takes: time.Second + inheritedWrites/2},
		"it is lost":                {change: time.Second, takes: time.Hour, want: rpctypes.ErrGRPCTimeoutDueToLeaderFail},
	} {
		synctest.Test(t, func(t *testing.T) {
			changed := make(chan struct{})
			defer time.AfterFunc(tc.change, func() { close(changed) }).Stop()
			_, err := untilLeaderChange(t.Context(), changed, nil, func(ctx context.Context, _ any) (any, error) {
				if timectx.Pause(ctx, tc.takes) != nil {
					return nil, context.Canceled
				}
				return "done", nil
			})
			require.Equal(t, tc.want, err, name)
		})
	}
}
