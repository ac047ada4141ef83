package pgmodel

import (
	"hash/fnv"
	"slices"
	"sort"

	"github.com/pghad/pghad/pg"
)

// Kind is the type of a WAL record.
type Kind string

const (
	KindCommit        Kind = "commit"
	KindFiller        Kind = "filler" // any record that no client waits for
	KindCheckpoint    Kind = "checkpoint"
	KindShutdown      Kind = "shutdown checkpoint"
	KindEndOfRecovery Kind = "end of recovery"
	KindBulk          Kind = "bulk"   // a long record written by Load
	KindSwitch        Kind = "switch" // written by pg_switch_wal; fills the segment
	KindLimit         Kind = "limit"  // the primary's new limit; see Cluster.SetLimit
)

// RecordID is the true identity of a WAL record, which servers cannot see. Records from diverged
// servers can have the same timeline, LSN, and length, but never the same ID.
type RecordID uint64

// Record is an immutable WAL record.
type Record struct {
	ID       RecordID
	Kind     Kind
	Timeline pg.Timeline
	Start    pg.LSN
	End      pg.LSN
	Prev     pg.LSN   // start of the previous record, like xl_prev
	Commits  []string // client-assigned IDs of the committed rows

	snapshot snapshot
	limit    int // for KindLimit
}

// Position returns the end of the record.
func (r *Record) Position() pg.Position { return pg.Position{Timeline: r.Timeline, LSN: r.End} }

// firstLSN is where the WAL of a new cluster begins.
const firstLSN pg.LSN = 0x1000000

// bulk is the length of a KindBulk record.
const bulk pg.LSN = 64 << 10

// length returns the length of a record in bytes. Commit records vary in length, so that the record
// boundaries of diverged servers occasionally line up but usually do not (rule X7 in the package
// documentation).
func length(kind Kind, commits []string) pg.LSN {
	switch kind {
	case KindCommit:
		h := fnv.New32a()
		for _, id := range commits {
			_, _ = h.Write([]byte(id))
		}
		return 64 + 8*pg.LSN(h.Sum32()%8)
	case KindFiller:
		return 96
	case KindEndOfRecovery, KindLimit:
		return 48
	case KindCheckpoint, KindShutdown:
		return 120
	case KindBulk:
		return bulk
	case KindSwitch: // the length depends on the start position; see newRecord
	}
	return 64
}

// wal is a server's WAL. It includes every record that the server has ever replayed, but only the
// part that starts at the LSN in the "from" field still exists in files and can be sent.
type wal struct {
	records []*Record
	partial pg.LSN // length of the incomplete record after the last complete one
	durable pg.LSN // end of the WAL that survives a host crash; at most tail
	from    pg.LSN // older WAL has been removed
}

// end returns the end of the last complete record.
func (w *wal) end() pg.LSN {
	if last := w.last(); last != nil {
		return last.End
	}
	return firstLSN
}

// tail returns the end of the WAL, including any incomplete record.
func (w *wal) tail() pg.LSN { return w.end() + w.partial }

func (w *wal) last() *Record {
	if len(w.records) == 0 {
		return nil
	}
	return w.records[len(w.records)-1]
}

// after returns the index of the first record that ends after lsn.
func (w *wal) after(lsn pg.LSN) int {
	return sort.Search(len(w.records), func(i int) bool { return w.records[i].End > lsn })
}

// before returns the last record that ends at or before lsn, or nil.
func (w *wal) before(lsn pg.LSN) *Record {
	if i := w.after(lsn); i > 0 {
		return w.records[i-1]
	}
	return nil
}

// timelineAt returns the timeline of the WAL just before lsn, as its file name would indicate.
func (w *wal) timelineAt(lsn pg.LSN) pg.Timeline {
	if r := w.before(lsn); r != nil {
		return r.Timeline
	}
	return 1
}

func (w *wal) contains(r *Record) bool {
	i := w.after(r.Start)
	return i < len(w.records) && w.records[i] == r
}

// shared returns the end of the common prefix of two servers' WAL.
func (w *wal) shared(other *wal) pg.LSN {
	n := sort.Search(min(len(w.records), len(other.records)), func(i int) bool { return w.records[i] != other.records[i] })
	if n == 0 {
		return firstLSN
	}
	return w.records[n-1].End
}

// cut truncates the WAL at lsn, which must be a record boundary.
func (w *wal) cut(lsn pg.LSN) {
	w.records = slices.Clip(w.records[:w.after(lsn)])
	w.partial = 0
	w.durable = min(w.durable, lsn)
}

// loseUnflushed discards unflushed WAL, as a host crash does.
func (w *wal) loseUnflushed() {
	durable := w.durable
	i := w.after(durable)
	w.records = slices.Clip(w.records[:i])
	w.partial = 0
	if end := w.end(); durable > end {
		w.partial = durable - end
	}
}

// extend appends received records for as long as they continue the existing WAL. It skips records
// that are already present. It overwrites conflicting records, except below the "kept" position, up
// to which the WAL has been replayed. It reports whether the WAL is then valid up to the "upto"
// position.
func (w *wal) extend(records []*Record, upto, kept pg.LSN) bool {
	for _, r := range records {
		switch {
		case r.End <= w.end() && w.contains(r):
			continue
		case r.Start < w.end():
			before := w.before(r.Start)
			if r.Start < kept || !follows(before, r) {
				continue // conflicting bytes in a region that will not be read again
			}
			w.cut(r.Start)
		}
		if !follows(w.last(), r) {
			return false
		}
		w.records = append(w.records, r)
		w.partial = 0
	}
	if upto > w.end() {
		w.partial = upto - w.end()
	}
	return true
}

// follows reports whether a WAL reader would accept r as the successor of the given previous
// record. The record r must start where the previous record ends and point back to it.
func follows(before, r *Record) bool {
	if before == nil {
		return r.Start == firstLSN
	}
	return r.Start == before.End && r.Prev == before.Start
}

// clone returns an independent copy that shares the immutable records.
func (w *wal) clone() wal {
	c := *w
	c.records = slices.Clone(w.records)
	return c
}

// lineage is a timeline and its history according to a server's history files.
type lineage = pg.Lineage

// readable reports whether recovery along l would replay r, which requires r to be on that timeline
// or on an ancestor before the switch point.
func readable(l lineage, r *Record) bool { return l.Contains(r.Position()) }

// timelineOfPoint returns the timeline that contains lsn in lineage l.
func timelineOfPoint(l lineage, lsn pg.LSN) pg.Timeline {
	for _, s := range l.History {
		if lsn < s.At {
			return s.Timeline
		}
	}
	return l.Timeline
}
