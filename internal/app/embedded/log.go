package embedded

import (
	"os"
	"slices"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
)

// repeatInterval is the minimum interval between two etcd log entries with the same message. While
// a member is down or a disk is slow, etcd repeats its warnings several times per second.
const repeatInterval = 10 * time.Minute

// irrelevant lists the etcd warnings that do not apply to an embedded member, or that accompany
// every start and stop of a member.
var irrelevant = []string{
	"Running http and grpc server on single port. This is not recommended for production.",
	"simple token is not cryptographically signed",
	"prober detected unhealthy status", // logged until the first probe; see probeInterval
	"server error",
	"setting up serving from embedded etcd failed.",
}

// etcdLogger returns the logger for etcd. It writes warnings and errors, without stack traces, and
// suppresses repetitions.
func etcdLogger(format string, out zapcore.WriteSyncer) *zap.Logger {
	settings := zap.NewProductionEncoderConfig()
	settings.EncodeTime = zapcore.ISO8601TimeEncoder
	settings.EncodeDuration = zapcore.StringDurationEncoder
	encoder := zapcore.NewConsoleEncoder(settings)
	if format == "json" {
		encoder = zapcore.NewJSONEncoder(settings)
	}
	warnings := zapcore.NewCore(encoder, zapcore.Lock(out), zapcore.WarnLevel)
	core := zapcore.NewSamplerWithOptions(warnings, repeatInterval, 1, 0)
	return zap.New(relevantCore{core}, zap.ErrorOutput(os.Stderr)).Named("etcd")
}

// relevantCore drops the irrelevant messages.
type relevantCore struct{ zapcore.Core }

func (c relevantCore) With(fields []zapcore.Field) zapcore.Core {
	return relevantCore{c.Core.With(fields)}
}

func (c relevantCore) Check(entry zapcore.Entry, checked *zapcore.CheckedEntry) *zapcore.CheckedEntry {
	if slices.Contains(irrelevant, entry.Message) {
		return checked
	}
	return c.Core.Check(entry, checked)
}
