package pgmodel

import (
	"slices"
	"strings"

	"github.com/pghad/pghad/pg"
)

// Level is a value of synchronous_commit.
type Level string

const (
	LevelLocal       Level = "local"
	LevelRemoteWrite Level = "remote_write"
	LevelOn          Level = "on" // wait for the standby's flush (the default)
	LevelRemoteApply Level = "remote_apply"
)

// syncRep models the shared memory of synchronous replication in syncrep.c.
type syncRep struct {
	// defined indicates whether commits wait at all. Only the checkpointer clears it; see Config.Module.
	defined bool
	// The positions up to which commits have been released, for each wait mode.
	write, flush, apply pg.LSN
}

// releasedFor returns the position up to which commits at the session's level have been released.
func (s *syncRep) releasedFor(session *Session) pg.LSN {
	switch session.level {
	case LevelRemoteWrite:
		return s.write
	case LevelRemoteApply:
		if !session.p.s.c.without(RuleApplyIsReplay) {
			return s.apply
		}
	case LevelLocal, LevelOn:
	}
	return s.flush
}

// define models SyncRepUpdateSyncStandbysDefined. Clearing the setting releases all waiting commits
// with success (rule P7 in the package documentation).
func (s *syncRep) define(p *process, defined bool) {
	if s.defined && !defined && p.s.c.without(RuleEmptySettingReleases) {
		return
	}
	if s.defined && !defined {
		for _, session := range p.sessions {
			session.released = session.released || session.waits()
		}
	}
	s.defined = defined
}

// candidates returns the walsenders that count as synchronous, based on the priority that each has
// computed for itself. With FIRST, only the K best priorities count.
func (s *syncRep) candidates(p *process, setting pg.SyncSetting) []*sender {
	if setting.Empty() {
		return nil
	}
	found := make([]*sender, 0, len(p.senders))
	for _, w := range p.senders {
		if w.counts() && w.visiblePriority() > 0 && w.flushKnown {
			found = append(found, w)
		}
	}
	if p.s.c.without(RuleNamesCountTwice) {
		found = firstOfName(found)
	}
	if setting.Method == pg.SyncFirst && len(found) > setting.K && !p.s.c.without(RuleFirstCountsTheFirst) {
		slices.SortStableFunc(found, func(a, b *sender) int { return a.visiblePriority() - b.visiblePriority() })
		found = found[:setting.K]
	}
	return found
}

func firstOfName(senders []*sender) []*sender {
	var found []*sender
	for _, w := range senders {
		if !slices.ContainsFunc(found, func(o *sender) bool { return strings.EqualFold(o.name, w.name) }) {
			found = append(found, w)
		}
	}
	return found
}

// release models SyncRepReleaseWaiters. A walsender that has received a reply releases commits
// according to its own copy of the setting (rule P8 in the package documentation).
func (s *syncRep) release(w *sender) {
	p := w.p
	if w.visiblePriority() == 0 || !w.counts() {
		return
	}
	setting := w.sync
	if p.s.c.without(RuleOwnCopy) {
		setting = p.postmaster.read.Sync
	}
	counted := s.candidates(p, setting)
	if setting.Empty() || !slices.Contains(counted, w) || len(counted) < setting.K {
		return
	}
	all := make([]pg.LSN, len(counted))
	position := func(of func(*sender) pg.LSN) pg.LSN {
		for i, c := range counted {
			all[i] = of(c)
		}
		slices.Sort(all)
		if setting.Method == pg.SyncFirst && !p.s.c.without(RuleFirstCountsTheFirst) {
			return all[0]
		}
		return all[len(all)-setting.K]
	}
	waiting := slices.DeleteFunc(slices.Clone(p.sessions), func(session *Session) bool { return !session.waits() })
	s.write = max(s.write, position(func(c *sender) pg.LSN { return c.write }))
	s.flush = max(s.flush, position(func(c *sender) pg.LSN { return c.flush }))
	s.apply = max(s.apply, position(func(c *sender) pg.LSN { return c.apply }))
	for _, session := range waiting {
		if session.record.End <= s.releasedFor(session) {
			session.released = true
			session.commit.Released = append(session.commit.Released, w.name)
		}
	}
}

// show returns pg_stat_replication as seen by a session that has loaded the given setting.
func (s *syncRep) show(p *process, setting pg.SyncSetting) []pg.Walsender {
	counted := s.candidates(p, setting)
	var rows []pg.Walsender
	for _, w := range p.senders {
		row := pg.Walsender{PID: w.pid, Name: w.name, State: w.state.String(), Sync: "async"}
		if w.flushKnown {
			row.Flush, row.Replay, row.Priority = w.flush, w.apply, w.visiblePriority()
		}
		switch {
		case row.Priority == 0:
		case !slices.Contains(counted, w):
			row.Sync = "potential"
		case setting.Method == pg.SyncFirst:
			row.Sync = "sync"
		default:
			row.Sync = "quorum"
		}
		rows = append(rows, row)
	}
	slices.SortFunc(rows, func(a, b pg.Walsender) int {
		if c := strings.Compare(a.Name, b.Name); c != 0 {
			return c
		}
		return a.PID - b.PID
	})
	return rows
}
