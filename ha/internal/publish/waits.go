package publish

import (
	"strings"
	"time"
	"unicode"

	"github.com/pghad/pghad/internal/stored"
)

// waits records when this node entered its current state and reason for waiting.
type waits struct {
	state, why string
	at         time.Time
}

// since returns when the node entered the state that it is about to publish. The before argument is
// the last published record, which a previous agent may have written.
func (w *waits) since(before, next stored.Member, now time.Time) time.Time {
	why := WithoutNumbers(next.Why)
	if !w.at.IsZero() && w.state == next.State && w.why == why {
		return w.at
	}
	at := now.UTC().Truncate(time.Second)
	followsPreviousAgent := w.at.IsZero() && !before.Since.IsZero()
	if followsPreviousAgent && before.State == next.State && WithoutNumbers(before.Why) == why {
		at = before.Since
	}
	*w = waits{state: next.State, why: why, at: at}
	return at
}

// WithoutNumbers removes all words that contain digits from a reason. Positions and durations
// change while the node is waiting for the same thing.
func WithoutNumbers(why string) string {
	words := strings.Fields(why)
	kept := words[:0]
	for _, word := range words {
		if !strings.ContainsFunc(word, unicode.IsDigit) {
			kept = append(kept, word)
		}
	}
	return strings.Join(kept, " ")
}
