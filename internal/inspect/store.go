package inspect

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/storeinfo"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/internal/timing"
	"github.com/pghad/pghad/internal/warn"
	"github.com/pghad/pghad/pg"
)

// Checker finds the problems of the store that holds a cluster's records.
type Checker struct {
	Store  dcs.Store
	Keys   record.Keys
	Timing timing.Timing // determines the timeouts
	Clock  clock.Clock
}

// Check adds the state of the store to a reading whose Store field is already set. The own argument
// has the problems of the store that the caller has found.
func (c Checker) Check(ctx context.Context, reading *clusterstate.Reading, own ...pg.Warning) {
	embedded := reading.Store != nil
	reading.Abandoned = c.IsAbandoned(ctx)
	reported, _ := c.Warnings(ctx, embedded) // The caller's other requests report the error.
	reading.StoreWarnings = WithoutRepeatedRefusal(append(reported, own...))
	reading.Problems = StoreProblems(reading.StoreWarnings, embedded)
}

// IsAbandoned returns the value of clusterstate.Reading.Abandoned. Only a store whose sessions are
// expired by its clients can be in that state.
func (c Checker) IsAbandoned(ctx context.Context) bool {
	checker, ok := c.Store.(storeinfo.AbandonmentChecker)
	if !ok {
		return false
	}
	ctx, cancel := timectx.With(ctx, c.Clock, 2*c.Timing.TTL, "checking the sessions")
	defer cancel()
	abandoned, err := checker.Abandoned(ctx)
	return abandoned || err != nil // An error is no evidence that the records are current.
}

// Members returns the state of the embedded etcd as the store's client sees it. It returns nil if the
// records show another store, or if the client cannot list the members.
func (c Checker) Members(ctx context.Context, records stored.Cluster) *clusterstate.EmbeddedStore {
	lister, ok := c.Store.(storeinfo.MemberLister)
	if !ok || !clusterstate.HasEmbeddedStore(records) {
		return nil
	}
	ctx, cancel := timectx.With(ctx, c.Clock, 2*c.Timing.Request, "listing the store's members")
	defer cancel()
	members, err := lister.Members(ctx)
	found := &clusterstate.EmbeddedStore{Err: err}
	for _, m := range members {
		found.Members = append(found.Members, clusterstate.StoreMember{
			Node:     cmp.Or(m.Name, "a new node"),
			Votes:    m.Votes,
			Responds: m.Responds,
		})
	}
	return found
}

// Warnings returns the problems that the store's servers report, if they support health checks.
func (c Checker) Warnings(ctx context.Context, embedded bool) (warnings []pg.Warning, _ error) {
	reporter, ok := c.Store.(storeinfo.HealthReporter)
	if !ok {
		return nil, nil
	}
	ctx, cancel := timectx.With(ctx, c.Clock, c.Timing.Request, "checking the store's health")
	defer cancel()
	found, err := reporter.Health(ctx, c.Keys.Prefix())
	for _, warning := range found {
		text := warning.Text
		if advice, differs := embeddedAdvice[warning.Code]; embedded && differs {
			text = advice
		}
		if text != "" {
			warnings = append(warnings, storeCode(warning).Newf("%s", text))
		}
	}
	return warnings, err
}

// embeddedAdvice replaces the texts that advise flags or tools of an external etcd, by the code of
// the storeinfo.Warning. An empty text drops the warning.
var embeddedAdvice = map[string]string{
	"full": "the embedded etcd is full (alarm NOSPACE), so failover is not possible until pghad has freed space; " +
		"if this lasts, run pghad store members, and see the log of the member that leads",
	"size": "the embedded etcd is nearly full, and pghad has not been able to free space yet; " +
		"run pghad store members, and delete any keys that do not belong to the cluster",
	"compaction": "", // The first compaction takes place after an hour.
}

func storeCode(warning storeinfo.Warning) warn.Code {
	switch {
	case strings.HasPrefix(warning.Code, "silent "):
		return warn.StoreMemberDown
	case warning.Code == "full", warning.Code == "corrupt": // Both alarms make etcd refuse writes.
		return warn.StoreReadOnly
	}
	return warn.Store
}

// StoreProblems returns the store's warnings as a command lists them among the problems. Scripts
// know them there under the code store. The unresponsive members of an embedded store are omitted,
// because the cluster's health lists them.
func StoreProblems(warnings []pg.Warning, embedded bool) (problems []pg.Warning) {
	for _, warning := range warnings {
		switch code := warn.Code(warning.Code); {
		case code == warn.StoreReadOnly:
			problems = append(problems, warn.Store.Newf("%s", warning.Text))
		case code != warn.StoreMemberDown || !embedded:
			problems = append(problems, warning)
		}
	}
	return problems
}

// WithoutRepeatedRefusal keeps only the first explanation of why the store refuses writes.
func WithoutRepeatedRefusal(warnings []pg.Warning) []pg.Warning {
	explained := false
	return slices.DeleteFunc(warnings, func(w pg.Warning) bool {
		isRefusal := warn.Code(w.Code) == warn.StoreReadOnly
		repeats := isRefusal && explained
		explained = explained || isRefusal
		return repeats
	})
}
