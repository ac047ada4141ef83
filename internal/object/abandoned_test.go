package object_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/object"
)

// lateClock is an hour behind.
type lateClock struct{ clock.Clock }

func (c lateClock) Now() time.Time { return c.Clock.Now().Add(-time.Hour) }

func TestAbandoned(t *testing.T) {
	t.Parallel()
	for _, holderClock := range []clock.Clock{clock.New(), lateClock{clock.New()}} {
		synctest.Test(t, func(t *testing.T) {
			shared := newMemoryObject()
			abandoned := func() bool {
				is, err := open(t, object.Config{Object: shared}).Abandoned(t.Context())
				require.NoError(t, err)
				return is
			}
			require.False(t, abandoned(), "there are no sessions")
			session, err := open(t, object.Config{Object: shared, Clock: holderClock}).NewSession(t.Context(), 10*time.Second)
			require.NoError(t, err)
			require.NoError(t, session.Renew(t.Context()))
			renewed := make(chan error, 1)
			time.AfterFunc(3*time.Second, func() { renewed <- session.Renew(t.Context()) })
			require.False(t, abandoned())
			require.NoError(t, <-renewed)
			time.Sleep(11 * time.Second)
			require.True(t, abandoned())
		})
	}
}
