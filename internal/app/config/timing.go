package config

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/pghad/pghad/ha"
)

// Timing holds the protocol's intervals and timeouts.
type Timing struct {
	TTL             time.Duration
	Renew           time.Duration
	Margin          time.Duration
	Observe         time.Duration
	Request         time.Duration
	RemovalDelay    time.Duration
	ElectionTimeout time.Duration
	Silence         time.Duration
	Hang            time.Duration
}

// HA converts t to an [ha.Timing]. The maximum clock drift is not configurable and keeps its
// default.
func (t Timing) HA() ha.Timing {
	silence := min(t.Silence, t.TTL/4)
	if silence <= 0 {
		silence = -1
	}
	return ha.Timing{
		TTL:             t.TTL,
		RenewEvery:      t.Renew,
		Margin:          t.Margin,
		Observe:         t.Observe,
		Request:         t.Request,
		RemovalDelay:    t.RemovalDelay,
		ElectionTimeout: t.ElectionTimeout,
		Silence:         silence,
		Hang:            cmp.Or(t.Hang, -1),
	}.Defaults()
}

func (l *loader) checkTiming() {
	for _, key := range l.keys {
		d, ok := key.field(l.config).(*time.Duration)
		if !ok {
			continue
		}
		invalid := *d < 0 || *d == 0 && !key.zeroDisables
		hasValue := key.Default != "" || l.isSet(key.Name)
		if invalid && hasValue {
			rule := "must be greater than zero"
			if key.zeroDisables {
				rule = "must not be negative"
			}
			l.at(key.Name, fmt.Sprintf("%s %s, for example %s", *d, rule, cmp.Or(key.Default, "24h")))
			return
		}
	}
	err := l.config.Timing.HA().Validate()
	if err == nil {
		return
	}
	for sentence := range strings.SplitSeq(err.Error(), "\n") { // one violated constraint per line
		l.problem(l.timingOrigin(), "timing", sentence)
	}
}

// timingOrigin returns the origin of the first timing key that is set explicitly.
func (l *loader) timingOrigin() origin {
	for _, key := range l.keys {
		if from, ok := l.config.origins[key.Name]; ok && strings.HasPrefix(key.Name, "timing.") {
			return from
		}
	}
	return origin{file: l.opts.File}
}
