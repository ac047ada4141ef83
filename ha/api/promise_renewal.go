package api

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/httpcommand"
	"github.com/pghad/pghad/internal/timectx"
)

// renewalProtocol is the protocol to which a connection is upgraded after a promise is given. A
// primary sends each quorum member the same request several times per second. To avoid the overhead
// of a full HTTP request, the client sends a single byte instead. The server authorizes the client
// and calls the node as for a full request. It echoes the byte if the promise is renewed; otherwise
// it sends an HTTP response and closes the connection.
const renewalProtocol = "pghad-promise/1"

// wantsRenewal reports whether the client requested an upgrade to renewalProtocol.
func wantsRenewal(r *http.Request) bool {
	return strings.EqualFold(r.Header.Get("Connection"), "upgrade") && r.Header.Get("Upgrade") == renewalProtocol
}

// serveRenewals upgrades the connection, sends the first response, and then serves renewals. It
// returns false, without having responded, if the connection cannot be upgraded.
func (h *Handler) serveRenewals(w http.ResponseWriter, r *http.Request, q wireRequest, first ha.Promise) bool {
	if h.lifetime.Err() != nil {
		return false
	}
	conn, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return false
	}
	defer conn.Close()                                                 //nolint:errcheck // all responses have been flushed
	defer context.AfterFunc(h.lifetime, func() { _ = conn.Close() })() // unblocks the read below
	idle := timectx.AfterFunc(h.cfg.Clock, idleTimeout, "waiting for the next promise renewal", func() { _ = conn.Close() })
	defer idle.Stop()
	const status = http.StatusSwitchingProtocols
	_, _ = fmt.Fprintf(buffered, "HTTP/1.1 %d %s\r\nConnection: Upgrade\r\nUpgrade: %s\r\n\r\n%s",
		status, http.StatusText(status), renewalProtocol, httpcommand.Encode(responseTo(q, first)))
	for buffered.Flush() == nil {
		turn, err := buffered.ReadByte()
		if err != nil {
			break
		}
		idle.Reset(idleTimeout)
		var other bufferedResponse
		if !h.renewPromise(&other, r, q) {
			_ = other.send(buffered)
			_ = buffered.Flush()
			break
		}
		_ = buffered.WriteByte(turn)
	}
	return true
}

// renewPromise reports whether the node renews the promise. If it does not, the response is written
// to w.
func (h *Handler) renewPromise(w http.ResponseWriter, r *http.Request, q wireRequest) bool {
	if !withinRateLimit(w, r, h.heartbeats) || !h.admits(w, r, accessProtected) {
		return false
	}
	promise, answered := h.askNode(w, r, q)
	if answered && !promise.Given {
		reply(w, http.StatusOK, responseTo(q, promise))
	}
	return answered && promise.Given
}

// bufferedResponse is an http.ResponseWriter that collects a response to be sent later.
type bufferedResponse struct {
	header http.Header
	status int
	body   bytes.Buffer
}

// Header implements http.ResponseWriter.
func (r *bufferedResponse) Header() http.Header {
	if r.header == nil {
		r.header = http.Header{}
	}
	return r.header
}

// WriteHeader implements http.ResponseWriter.
func (r *bufferedResponse) WriteHeader(status int) { r.status = status }

// Write implements http.ResponseWriter.
func (r *bufferedResponse) Write(text []byte) (int, error) { return r.body.Write(text) }

func (r *bufferedResponse) send(to io.Writer) error {
	whole := http.Response{
		StatusCode:    r.status,
		ProtoMajor:    1,
		ProtoMinor:    1,
		Header:        r.header,
		Body:          io.NopCloser(&r.body),
		ContentLength: int64(r.body.Len()),
		Close:         true,
	}
	return whole.Write(to)
}
