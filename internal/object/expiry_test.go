package object_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/object"
)

// delayed is an object whose first read is slow.
type delayed struct {
	object.Object
	once sync.Once
}

func (d *delayed) Read(ctx context.Context) (object.Version, []byte, error) {
	d.once.Do(func() { time.Sleep(3 * time.Second) })
	return d.Object.Read(ctx)
}

// TestNoSessionEndsEarly verifies that a client measures the TTL from the response, not the
// request. Here the holder renews the session while the other client's read is in flight.
func TestNoSessionEndsEarly(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const ttl = 10 * time.Second
		shared := newMemoryObject()
		holder, other := open(t, object.Config{Object: shared}), open(t, object.Config{Object: &delayed{Object: shared}})
		session, err := holder.NewSession(t.Context(), ttl)
		require.NoError(t, err)
		_, err = dcs.Create(t.Context(), holder, "/k", nil, session.ID())
		require.NoError(t, err)
		updates := other.Watch(t.Context(), "/")
		time.Sleep(2 * time.Second) // the watch's first read is in flight
		sent := time.Now()
		require.NoError(t, session.Renew(t.Context()))
		require.Len(t, (<-updates).KVs, 1)
		for u := range updates {
			if u.Err == nil && len(u.KVs) == 0 {
				break
			}
		}
		require.GreaterOrEqual(t, time.Since(sent), ttl)
	})
}

// outage is an object that is unreachable until a given time.
type outage struct {
	object.Object
	until atomic.Int64 // Unix time in nanoseconds
}

func (o *outage) lasts() bool { return time.Now().UnixNano() < o.until.Load() }

func (o *outage) Read(ctx context.Context) (object.Version, []byte, error) {
	if o.lasts() {
		return "", nil, dcs.ErrUnavailable
	}
	return o.Object.Read(ctx)
}

func (o *outage) Replace(ctx context.Context, old object.Version, content []byte) (object.Version, error) {
	if o.lasts() {
		return "", dcs.ErrUnavailable
	}
	return o.Object.Replace(ctx, old, content)
}

// TestOutageEndsNoSession verifies that the first client to reconnect after an outage gives the
// others time to renew, but still expires the session of a holder that stops renewing.
func TestOutageEndsNoSession(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const ttl = 10 * time.Second
		shared := &outage{Object: newMemoryObject()}
		holder, other := open(t, object.Config{Object: shared}), open(t, object.Config{Object: shared})
		session, err := holder.NewSession(t.Context(), ttl)
		require.NoError(t, err)
		_, err = dcs.Create(t.Context(), holder, "/k", nil, session.ID())
		require.NoError(t, err)
		go func() {
			for range other.Watch(t.Context(), "/") {
			}
		}()
		time.Sleep(time.Second)
		shared.until.Store(time.Now().Add(4 * ttl).UnixNano())
		for shared.lasts() {
			require.ErrorIs(t, session.Renew(t.Context()), dcs.ErrUnavailable)
			time.Sleep(time.Second)
		}
		time.Sleep(ttl / 3) // the other client has reconnected, but the holder has not
		require.NoError(t, session.Renew(t.Context()))
		time.Sleep(3 * ttl)
		require.ErrorIs(t, session.Renew(t.Context()), dcs.ErrSessionLost)
	})
}
