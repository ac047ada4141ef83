// Package asynclog writes a log without blocking on its destination. The destination may be a full
// disk or a pipe whose reader has stopped, and a blocked write could delay the handling of a lease.
package asynclog

import (
	"io"
	"slices"
	"sync"
	"time"
)

// flushTimeout is how long Close waits for buffered messages to be written.
const flushTimeout = time.Second

// Writer is an io.Writer that never blocks. Each call to Write is one message. It is safe for
// concurrent use.
type Writer struct {
	to         io.Writer
	formatLost func(lost int) string
	done       chan struct{}

	mu      sync.Mutex // never held during a blocking operation
	waiting chan message
	lost    int // messages dropped since the last accepted one
	closed  bool
}

type message struct {
	lost int // messages dropped before this one
	text []byte
}

// New returns a Writer that forwards messages to the given destination. It buffers at most limit
// messages and drops any further ones. In place of the dropped messages, it writes the text that
// formatLost returns for their count. The caller must call Close.
func New(to io.Writer, limit int, formatLost func(lost int) string) *Writer {
	w := &Writer{to: to, formatLost: formatLost, done: make(chan struct{}), waiting: make(chan message, limit)}
	go w.write()
	return w
}

// Write buffers a message. It drops the message if the buffer is full or the Writer is closed, and
// never returns an error.
func (w *Writer) Write(text []byte) (int, error) {
	m := message{text: slices.Clone(text)}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closed {
		return len(text), nil
	}
	m.lost = w.lost
	select {
	case w.waiting <- m:
		w.lost = 0
	default:
		w.lost++
	}
	return len(text), nil
}

// Close waits up to one second for buffered messages to be written.
func (w *Writer) Close() {
	w.mu.Lock()
	if !w.closed {
		w.closed = true
		close(w.waiting)
	}
	w.mu.Unlock()
	select {
	case <-w.done:
	case <-time.After(flushTimeout):
	}
}

// write copies messages to the destination until Close is called or the process exits. It ignores
// write errors, because there is nowhere to report them.
func (w *Writer) write() {
	defer close(w.done)
	for m := range w.waiting {
		w.report(m.lost)
		_, _ = w.to.Write(m.text)
	}
	w.mu.Lock()
	lost := w.lost
	w.mu.Unlock()
	w.report(lost)
}

func (w *Writer) report(lost int) {
	if lost > 0 {
		_, _ = w.to.Write([]byte(w.formatLost(lost)))
	}
}
