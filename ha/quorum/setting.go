package quorum

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/pghad/pghad/pg"
)

// dummy is the leading name in a Probe. It cannot match a member, because node names contain no "!"
// and it has no incarnation.
const dummy = "pghad!adoption"

func isDummy(name string) bool { return strings.HasPrefix(strings.ToLower(name), dummy) }

// Safe reports whether every commit that the primary of c acknowledges with the setting s has c.W()
// copies in c.D().
func Safe(c Config, s pg.SyncSetting) bool {
	if c.K == 0 {
		return true
	}
	if s.Empty() {
		return false
	}
	outside := 0
	for _, name := range s.Names {
		switch {
		case name == "*":
			return false // any standby could count
		case isDummy(name):
		case !hasMember(c.Members, name):
			outside++
		}
	}
	return s.K-outside >= c.K
}

func hasMember(members []Member, name string) bool {
	return slices.ContainsFunc(members, func(m Member) bool { return strings.EqualFold(m.String(), name) })
}

// covers reports whether s lists exactly the members of c, apart from dummy names, and waits for
// exactly c.K of them.
func covers(s pg.SyncSetting, c Config) bool {
	if s.Empty() || c.K == 0 {
		return s.Empty() && c.K == 0
	}
	listed := slices.DeleteFunc(slices.Clone(s.Names), isDummy)
	return s.K == c.K && len(listed) == len(c.Members) &&
		!slices.ContainsFunc(listed, func(name string) bool { return !hasMember(c.Members, name) })
}

// isProbe reports whether s was created by Probe. Such a setting is used only during a change, so
// it marks an unfinished one.
func isProbe(s pg.SyncSetting) bool {
	return s.Method == pg.SyncFirst && !s.Empty() && isDummy(s.Names[0])
}

// Probe returns a setting that waits for c.K of c's members, and that makes it possible to see when
// each walsender has reloaded it. The setting is FIRST K with leading dummy names. There are enough
// of them to give every walsender in the view argument a priority that differs both from the
// priority it shows now and from its priority under the current setting. c.K must be at least 1.
//
// FIRST waits for the first connected standbys, so the most advanced members are listed first.
func Probe(c Config, view pg.SyncView) pg.SyncSetting {
	members := slices.Clone(c.Members)
	slices.SortStableFunc(members, func(a, b Member) int {
		return cmp.Or(-cmp.Compare(flushed(view, a), flushed(view, b)), a.Compare(b))
	})
	for dummies := 1; ; dummies++ {
		s := pg.SyncSetting{Method: pg.SyncFirst, K: c.K}
		for i := range dummies {
			name := dummy
			if i > 0 {
				name = fmt.Sprintf("%s%d", dummy, i+1)
			}
			s.Names = append(s.Names, name)
		}
		for _, m := range members {
			s.Names = append(s.Names, m.String())
		}
		if reloadIsVisible(view, s) {
			return s
		}
	}
}

func flushed(view pg.SyncView, m Member) pg.LSN {
	if s, ok := sender(view, m); ok && s.State == "streaming" {
		return s.Flush
	}
	return 0
}

// reloadIsVisible reports whether every walsender that s lists will show a different priority after
// reloading s, whether or not it has loaded the current setting yet.
func reloadIsVisible(view pg.SyncView, s pg.SyncSetting) bool {
	return !slices.ContainsFunc(view.Senders, func(w pg.Walsender) bool {
		next := priority(s, w.Name)
		return next != 0 && (next == w.Priority || next == priority(view.Setting, w.Name))
	})
}

// priority returns the sync_priority that PostgreSQL assigns to a walsender under s: 0 if it is not
// listed, 1 under ANY, and its position in the list under FIRST.
func priority(s pg.SyncSetting, name string) int {
	if s.Empty() {
		return 0
	}
	at := slices.IndexFunc(s.Names, func(n string) bool { return n == "*" || strings.EqualFold(n, name) })
	switch {
	case at < 0:
		return 0
	case s.Method == pg.SyncAny:
		return 1
	default:
		return at + 1
	}
}

// isAdopted reports whether the view argument proves that every walsender has switched from the old
// setting (from) to the new setting (to), or to an equivalent one. If not, it also returns what is
// missing. The proof requires that the change is visible in the walsenders' priorities. A change
// from ANY 1 to ANY 2 with the same names never is.
//
// Adopted does not check the backends. If the old setting was empty, backends wait for standbys
// only after two CHECKPOINTs have finished.
func isAdopted(view pg.SyncView, from, to pg.SyncSetting) (bool, []string) {
	if !view.Setting.Equal(to) {
		return false, []string{fmt.Sprintf("a new session shows '%s'", view.Setting)}
	}
	var missing []string
	for _, w := range view.Senders {
		was := priority(from, w.Name)
		want := priority(to, w.Name)
		switch {
		case was == 0 && want == 0 && w.Priority == 0:
			// It was never listed, so it cannot release any commit.
		case w.State == "backup":
			// A backup acknowledges nothing.
		case w.Flush == 0:
			missing = append(missing, fmt.Sprintf("walsender %d of %s has not yet reported a position", w.PID, w.Name))
		case w.Priority != want:
			missing = append(missing, fmt.Sprintf("walsender %d of %s has priority %d instead of %d", w.PID, w.Name, w.Priority, want))
		case want != 0 && want == was && from.K < to.K:
			missing = append(missing, fmt.Sprintf("walsender %d of %s had priority %d under the previous setting too", w.PID, w.Name, want))
		}
	}
	return len(missing) == 0, missing
}

// Passed reports whether c.K members of c have flushed lsn, according to the primary's walsenders.
// If not, it lists the members that have not. The copies on these c.K members and on the primary
// are the c.W() copies that the record claims. The caller must read lsn on the primary after the
// commits that it is meant to cover.
func Passed(view pg.SyncView, c Config, lsn pg.LSN) (bool, []string) {
	var missing []string
	for _, m := range c.Members {
		found := senders(view, m)
		switch {
		case len(found) == 0:
			missing = append(missing, fmt.Sprintf("%s is not streaming", m))
		case len(found) > 1:
			missing = append(missing, fmt.Sprintf("%s has %d walsenders, so none counts", m, len(found)))
		case found[0].Flush == 0 || found[0].Flush < lsn:
			missing = append(missing, fmt.Sprintf("%s has flushed %s of %s", m, found[0].Flush, lsn))
		}
	}
	if len(c.Members)-len(missing) >= c.K {
		return true, nil
	}
	return false, missing
}
