package task

import (
	"context"
	"time"

	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
)

// AwaitPublished keeps the next pghad list from contradicting a command that has succeeded. A node
// publishes its state a moment after it has changed, so the records can still show the old state or
// a step of the command.
//
// It returns when the outdated function returns "" for every running node, and no node shows a note
// that it did not have in the records from before the command. Whatever remains after the nodes have
// had time to publish is current, and is reported as a note.
func (s *Session) AwaitPublished(ctx context.Context, before stored.Cluster, outdated func(stored.Host) string) {
	limited, cancel := context.WithTimeout(ctx, s.PublishDelay()+s.Timing.Request)
	defer cancel()
	remains := "the records could not be read"
	for {
		if now, err := s.Records(limited); err == nil {
			remains = firstOutdated(before, now, outdated)
		}
		if remains == "" {
			return
		}
		if timectx.Pause(limited, s.Timing.Observe/10) != nil {
			s.Sayf("note: %s; see pghad list", remains)
			return
		}
	}
}

// PublishDelay is the time that a node needs to observe a change, and to write its record.
func (s *Session) PublishDelay() time.Duration { return 2 * s.Timing.Observe }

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
