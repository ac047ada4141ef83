package zk

import (
	"encoding/binary"
	"net"
	"sync"
	"time"
)

// wire is the network connection given to the client. It extracts the granted session timeout,
// which the client does not expose. It can also be detached from the client without causing
// warnings on the server.
type wire struct {
	net.Conn // possibly wrapped in TLS

	raw net.Conn // underlying TCP connection
	n   int      // sequence number within the link, starting at 1
	// opened is called with the server's connect response before the client sees it.
	opened func(*wire)

	mu    sync.Mutex
	state wireState
	asked bool // the connect request has been written

	answer  []byte        // partial connect response
	session int64         // from the connect response
	timeout time.Duration // from the connect response
}

type wireState int

const (
	handshaking wireState = iota // the connect response is incomplete
	open
	mute // writes are discarded
	cut  // detached from the client, which sees it as failed
)

// newWire wraps a connection and sets a deadline for the handshake, because the client would
// otherwise wait several times the session timeout. Socket deadlines always use the real clock.
func newWire(raw, conn net.Conn, handshake time.Duration, opened func(*wire)) (*wire, error) {
	w := &wire{Conn: conn, raw: raw, opened: opened}
	return w, conn.SetDeadline(time.Now().Add(handshake))
}

// Read implements net.Conn.
func (w *wire) Read(b []byte) (int, error) {
	if w.is(cut) {
		return 0, net.ErrClosed
	}
	n, err := w.Conn.Read(b)
	if w.is(handshaking) && w.parseResponse(b[:n]) {
		w.opened(w)
	}
	return n, err
}

// parseResponse accumulates the connect response and reports whether it is complete. The frame
// starts with the length, protocol version, timeout in milliseconds and session ID.
func (w *wire) parseResponse(b []byte) bool {
	const upToSession = 4 + 4 + 4 + 8
	w.answer = append(w.answer, b...)
	if len(w.answer) < upToSession || len(w.answer) < 4+int(binary.BigEndian.Uint32(w.answer)) {
		return false
	}
	w.timeout = time.Duration(binary.BigEndian.Uint32(w.answer[8:])) * time.Millisecond
	w.session = int64(binary.BigEndian.Uint64(w.answer[12:])) //nolint:gosec // reinterprets the bits
	w.answer = nil
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.state == handshaking {
		w.state = open
		_ = w.Conn.SetDeadline(time.Time{}) // a broken connection fails on its next use
	}
	return true
}

// Write implements net.Conn. The client's connect request lacks the read-only flag, which servers
// warn about, so Write appends it as false.
//
// Later writes never return an error, and the client learns of a broken connection when it reads.
// After a failed write, the client would answer the request twice: once immediately and once when
// it flushes pending requests. The code that resends credentials receives only one answer, so the
// client would block forever on the second.
func (w *wire) Write(b []byte) (int, error) {
	if w.asked {
		if w.is(mute) {
			w.end()
		} else if !w.is(cut) {
			if _, err := w.Conn.Write(b); err != nil {
				_ = w.Close() // the connection is broken
			}
		}
		return len(b), nil
	}
	w.asked = true
	request := append(make([]byte, 0, len(b)+1), b...)
	binary.BigEndian.PutUint32(request, uint32(len(b)-4+1)) //nolint:gosec // the request is small
	if _, err := w.Conn.Write(append(request, 0)); err != nil {
		return 0, err
	}
	return len(b), nil
}

// SetReadDeadline implements net.Conn. It is ignored during the handshake and after cut.
func (w *wire) SetReadDeadline(t time.Time) error {
	return w.deadline(func() error { return w.Conn.SetReadDeadline(t) })
}

// SetWriteDeadline implements net.Conn. It is ignored during the handshake and after cut.
func (w *wire) SetWriteDeadline(t time.Time) error {
	return w.deadline(func() error { return w.Conn.SetWriteDeadline(t) })
}

func (w *wire) deadline(set func() error) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.state == handshaking || w.state == cut {
		return nil
	}
	return set()
}

// Close implements net.Conn. A detached wire stays open.
func (w *wire) Close() error {
	if w.is(cut) {
		return nil
	}
	return w.raw.Close()
}

// cut detaches an open connection from the client without the server noticing, and returns true.
// The caller must close it later by calling the end method. A connection in any other state is
// closed immediately.
func (w *wire) cut() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.state != open {
		_ = w.raw.Close() // no call depends on it
		return false
	}
	w.state = cut
	_ = w.Conn.SetDeadline(time.Unix(1, 0)) // wakes blocked readers and writers
	return true
}

// mute discards all further writes.
func (w *wire) mute() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.state == open {
		w.state = mute
	}
}

// end closes the connection in any state.
func (w *wire) end() { _ = w.raw.Close() }

func (w *wire) is(s wireState) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.state == s
}
