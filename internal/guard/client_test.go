package guard

import (
	"net"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestDoneClosesBeforeEvents verifies that Done is closed by the time the events channel is. A
// caller that sees the events channel close immediately checks whether it is still connected. With
// the opposite order, the check failed about once in 100,000 rounds, and more often under the race
// detector.
func TestDoneClosesBeforeEvents(t *testing.T) {
	t.Parallel()
	for range 20_000 {
		c := &Client{conn: &net.UnixConn{}, events: make(chan Event), done: make(chan struct{})}
		go c.read(newScanner(strings.NewReader("")))
		<-c.Events() // no events are sent
		select {
		case <-c.Done():
		default:
			require.Fail(t, "events channel was closed before Done")
		}
	}
}
