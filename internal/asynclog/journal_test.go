package asynclog_test

import (
	"bytes"
	"fmt"
	"io"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/asynclog"
)

// blockedWriter is a destination that blocks until free is closed.
type blockedWriter struct {
	bytes.Buffer
	free chan struct{}
}

func (s *blockedWriter) Write(p []byte) (int, error) {
	<-s.free
	return s.Buffer.Write(p)
}

func TestBlockedDestination(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		to := &blockedWriter{free: make(chan struct{})}
		w := asynclog.New(to, 2, func(lost int) string { return fmt.Sprintf("%d lost\n", lost) })
		write := func(text string) {
			_, err := io.WriteString(w, text+"\n")
			require.NoError(t, err)
			synctest.Wait()
		}
		for n := range 6 { // one is being written and two are buffered
			write(fmt.Sprint(n))
		}
		close(to.free)
		synctest.Wait()
		write("after")
		w.Close()
		require.Equal(t, "0\n1\n2\n3 lost\nafter\n", to.String())
		write("late")
		w.Close()
		require.NotContains(t, to.String(), "late")
	})
}

func TestCloseTimesOut(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		to := &blockedWriter{free: make(chan struct{})}
		w := asynclog.New(to, 1, func(lost int) string { return fmt.Sprintf("%d lost\n", lost) })
		for range 3 {
			_, err := io.WriteString(w, "x")
			require.NoError(t, err)
			synctest.Wait()
		}
		w.Close()
		require.Empty(t, to.String())
		close(to.free)
		synctest.Wait()
		require.Equal(t, "xx1 lost\n", to.String())
	})
}
