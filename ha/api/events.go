package api

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"time"

	"github.com/pghad/pghad/internal/httpcommand"
)

const (
	// maxStreams is the maximum number of concurrent event streams.
	maxStreams = 32
	// streamKeepAlive is the idle time after which a stream sends a keepalive comment.
	streamKeepAlive = 15 * time.Second
)

// events serves GET /events. With stream=false, it returns the events so far as a JSON array.
func (h *Handler) events(w http.ResponseWriter, r *http.Request) {
	position := cmp.Or(r.Header.Get("Last-Event-ID"), r.URL.Query().Get("after"))
	if r.URL.Query().Get("stream") != "false" {
		h.streamEvents(w, r, position)
		return
	}
	events, _, _ := h.cfg.Feed.since(position, h.cfg.Wall())
	reply(w, http.StatusOK, append([]Event{}, events...))
}

// streamEvents sends server-sent events until the client disconnects or a write blocks for
// writeTimeout.
func (h *Handler) streamEvents(w http.ResponseWriter, r *http.Request, position string) {
	select {
	case h.streams <- struct{}{}:
		defer func() { <-h.streams }()
	default:
		w.Header().Set("Retry-After", "5")
		fail(w, http.StatusServiceUnavailable, "too many event streams; retry later")
		return
	}
	ctx, stop := httpcommand.LongRunning(h.lifetime, w, r)
	defer stop()
	w.Header().Set("Content-Type", "text/event-stream; charset=utf-8")
	s := stream{handler: h, w: w, control: http.NewResponseController(w)}
	var text bytes.Buffer
	text.WriteString("retry: 1000\n\n")
	for ctx.Err() == nil {
		events, next, changed := h.cfg.Feed.since(position, h.cfg.Wall())
		for _, e := range events {
			data, err := json.Marshal(e)
			if err != nil { // an Event can always be encoded
				panic(fmt.Sprintf("api: could not encode event: %v", err))
			}
			fmt.Fprintf(&text, "id: %s\nevent: %s\ndata: %s\n\n", e.ID, e.Type, data)
		}
		if s.send(text.Bytes()) != nil {
			return
		}
		text.Reset()
		position = next
		if !h.awaitEvents(ctx, changed) {
			text.WriteString(": keepalive\n\n")
		}
	}
}

// awaitEvents waits for new events. It returns false if none arrive within streamKeepAlive.
func (h *Handler) awaitEvents(ctx context.Context, changed <-chan struct{}) bool {
	quiet := make(chan struct{})
	timer := h.cfg.Clock.AfterFunc(streamKeepAlive, func() { close(quiet) })
	defer timer.Stop()
	select {
	case <-changed:
		return true
	case <-quiet:
		return false
	case <-ctx.Done():
		return true
	}
}

// stream is a response that is sent incrementally.
type stream struct {
	handler *Handler
	w       http.ResponseWriter
	control *http.ResponseController
}

// send writes and flushes text. It fails after writeTimeout.
func (s stream) send(text []byte) error {
	timer := s.handler.cfg.Clock.AfterFunc(writeTimeout, func() { _ = s.control.SetWriteDeadline(time.Unix(1, 0)) }) // a deadline in the past aborts the write
	defer timer.Stop()
	if _, err := s.w.Write(text); err != nil {
		return err
	}
	return s.control.Flush()
}
