package guard

import (
	"bytes"
	"net"
	"testing"

	"github.com/stretchr/testify/require"
)

// FuzzMessage verifies that, whatever the peer sends, the agent either decodes messages or sees the
// connection end, and buffers at most one line.
func FuzzMessage(f *testing.F) {
	f.Add([]byte(`{"hello":{"version":1,"pid":7,"status":{"state":"running","writable":true,"left":"7s"}}}` + "\n" + `{"id":1,"status":{"state":"gone"}}` + "\n"))
	f.Add([]byte(`{"event":{"kind":"exited","exit":"signal: killed"}}` + "\n"))
	f.Add([]byte(`{"id":1,"error":{"code":"state","text":"x"}}` + "\n" + `{"id":1}`))
	f.Add(bytes.Repeat([]byte("x"), maxLine+1))
	f.Fuzz(func(t *testing.T, input []byte) {
		here, there := net.Pipe()
		defer here.Close() //nolint:errcheck // in-memory pipe
		go func() {
			_, _ = there.Write(input)
			_ = there.Close()
		}()
		lines := newScanner(here)
		decoded := 0
		for {
			m, err := readMessage(lines)
			if err != nil {
				break
			}
			decoded++
			if m.Status != nil || m.Error != nil {
				_, _ = m.result()
			}
		}
		require.LessOrEqual(t, decoded, bytes.Count(input, []byte("\n"))+1)
	})
}
