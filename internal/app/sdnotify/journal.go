package sdnotify

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"sync"
	"syscall"
)

// IsJournal reports whether systemd has connected w to its journal. A process inherits the variable
// even if its output is redirected, so the variable identifies the stream.
func IsJournal(w io.Writer) bool {
	file, isFile := w.(*os.File)
	if !isFile {
		return false
	}
	info, err := file.Stat()
	if err != nil {
		return false
	}
	stat, known := info.Sys().(*syscall.Stat_t)
	return known && os.Getenv("JOURNAL_STREAM") == fmt.Sprintf("%d:%d", stat.Dev, stat.Ino)
}

// WithPriorities returns a handler that starts each line with the priority of its record, which the
// journal removes and stores. The handler from newHandler must write each record with one call.
func WithPriorities(w io.Writer, newHandler func(io.Writer) slog.Handler) slog.Handler {
	out := &prefixedWriter{to: w}
	return priorityHandler{Handler: newHandler(out), out: out}
}

// priority returns the prefix for a level; see sd-daemon(3).
func priority(level slog.Level) string {
	switch {
	case level >= slog.LevelError:
		return "<3>"
	case level >= slog.LevelWarn:
		return "<4>"
	case level >= slog.LevelInfo:
		return "<6>"
	}
	return "<7>"
}

type prefixedWriter struct {
	to     io.Writer
	mu     sync.Mutex // held from setting prefix until the record is written
	prefix string
}

func (w *prefixedWriter) Write(line []byte) (int, error) {
	if _, err := w.to.Write(append([]byte(w.prefix), line...)); err != nil {
		return 0, err
	}
	return len(line), nil
}

type priorityHandler struct {
	slog.Handler
	out *prefixedWriter
}

func (h priorityHandler) Handle(ctx context.Context, record slog.Record) error {
	h.out.mu.Lock()
	defer h.out.mu.Unlock()
	h.out.prefix = priority(record.Level)
	return h.Handler.Handle(ctx, record)
}

func (h priorityHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return priorityHandler{Handler: h.Handler.WithAttrs(attrs), out: h.out}
}

func (h priorityHandler) WithGroup(name string) slog.Handler {
	return priorityHandler{Handler: h.Handler.WithGroup(name), out: h.out}
}
