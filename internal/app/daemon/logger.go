package daemon

import (
	"io"
	"log/slog"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/sdnotify"
	"github.com/pghad/pghad/internal/asynclog"
	"github.com/pghad/pghad/internal/configkey"
)

// logLines is the number of log lines that are buffered for a slow reader.
const logLines = 1000

// LogTo sets Logger and SetLevel to a logger that writes to w in the configured format. The logger
// drops lines instead of blocking the node. The returned function flushes and closes it.
func (o *Options) LogTo(w io.Writer, cfg config.Log) (closeLog func()) {
	toJournal := sdnotify.IsJournal(w)
	log := asynclog.New(w, logLines, func(lost int) string {
		var line strings.Builder
		logger, _ := newLogger(&line, config.Log{Format: cfg.Format}, toJournal)
		logger.Warn("dropped log lines because the reader of standard error was too slow", "lines", lost)
		return line.String()
	})
	logger, level := newLogger(log, cfg, toJournal)
	o.Logger = logger
	o.SetLevel = func(text string) { level.Set(logLevel(text)) }
	return func() { log.Close() }
}

// NewLogger returns a logger that writes to w in the configured format, and the variable that
// controls its level.
func NewLogger(w io.Writer, cfg config.Log) (*slog.Logger, *slog.LevelVar) {
	return newLogger(w, cfg, sdnotify.IsJournal(w))
}

func newLogger(w io.Writer, cfg config.Log, toJournal bool) (*slog.Logger, *slog.LevelVar) {
	level := &slog.LevelVar{}
	level.Set(logLevel(cfg.Level))
	options := &slog.HandlerOptions{Level: level, ReplaceAttr: useConfigKeys}
	newHandler := func(w io.Writer) slog.Handler {
		if cfg.Format == "json" {
			return slog.NewJSONHandler(w, options)
		}
		return slog.NewTextHandler(w, options)
	}
	if toJournal {
		return slog.New(sdnotify.WithPriorities(w, newHandler)), level
	}
	return slog.New(newHandler(w)), level
}

// useConfigKeys replaces library field names in logged errors with the corresponding configuration
// keys.
func useConfigKeys(_ []string, attr slog.Attr) slog.Attr {
	if !slices.Contains([]string{"error", "reason", "waits", "why", "because", "cause", "problem"}, attr.Key) {
		return attr
	}
	switch value := attr.Value.Any().(type) {
	case string:
		attr.Value = slog.StringValue(configkey.InKeys(value))
	case error:
		attr.Value = slog.StringValue(configkey.InKeys(value.Error()))
	}
	return attr
}

// logLevel converts a value of log.level to a slog level.
func logLevel(text string) slog.Level {
	return map[string]slog.Level{
		"debug": slog.LevelDebug, "info": slog.LevelInfo, "warn": slog.LevelWarn, "error": slog.LevelError,
	}[text]
}
