package task

import (
	"cmp"
	"context"
	"time"

	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
)

// AwaitPublished keeps the next pghad list from contradicting a command that has succeeded. A node
// publishes its state a moment after it has changed, so the records can still show the old state or
// a step of the command.
//
// The records agree with the command if the outdated function returns "" for every running node, and
// no node shows a note that it did not have before the command. They must agree for as long as a node
// may hold back a write, because that write can still show a step. Whatever remains after the nodes have
// had time to publish is current, and is reported as a note.
func (s *Session) AwaitPublished(ctx context.Context, before stored.Cluster, outdated func(stored.Host) string) {
	holdBack := s.Timing.Observe * 5 / 4
	limited, cancel := context.WithTimeout(ctx, 3*holdBack+s.Timing.Request)
	defer cancel()
	remains := "the records could not be read"
	var agreeSince time.Time
	for {
		if now, err := s.Records(limited); err == nil {
			remains = firstOutdated(before, now, outdated)
		}
		agreeSince = cmp.Or(agreeSince, time.Now())
		if remains != "" {
			agreeSince = time.Time{}
		} else if time.Since(agreeSince) >= holdBack {
			return
		}
		if timectx.Pause(limited, s.Timing.Observe/8) != nil {
			break
		}
	}
	if remains != "" {
		s.Sayf("note: %s; see pghad list", remains)
	}
}

func firstOutdated(before, now stored.Cluster, outdated func(stored.Host) string) string {
	for _, node := range now.Members {
		if why := outdated(node); why != "" {
			return node.Name + " " + why
		}
		if earlier, _ := before.Member(node.Name); node.Value.Why != "" && node.Value.Why != earlier.Why {
			return node.Name + " reports: " + node.Value.Why
		}
	}
	return ""
}
