package walcuts_test

import (
	"math/rand/v2"
	"slices"
	"strings"
)

// kind is a class of WAL positions.
type kind struct {
	name  string
	needs content
	// matches reports whether a position in (r.start, r.next] is of this kind.
	matches func(r walRecord, at lsn) bool
}

// content is the WAL that the primary must write for a kind of cut.
type content int

const (
	smallRecords  content = iota
	pageRecord            // a record of a few pages
	segmentRecord         // a record that crosses one segment boundary
	largeRecord           // a record of more than one segment
	hugeRecord            // a record of more than three segments
	segmentSwitch
	checkpoint
	newTimeline
)

// nearby is the distance from a boundary that covers a segment header and a record header.
const nearby = segmentHeader + recordHeader

var kinds = []kind{
	{"record-header", smallRecords, func(r walRecord, at lsn) bool { return at <= r.start.advance(recordHeader) }},
	{"commit", smallRecords, func(r walRecord, at lsn) bool {
		return (r.name == "Transaction/COMMIT" || r.name == "Transaction/PREPARE") && at+8 >= r.end
	}},
	{"page-boundary", pageRecord, func(_ walRecord, at lsn) bool { return at%pageSize == 0 && at%segmentSize != 0 }},
	{"near-page-boundary", pageRecord, func(_ walRecord, at lsn) bool {
		return at%pageSize != 0 && at.distance(pageSize) <= nearby && at.distance(segmentSize) > nearby
	}},
	{"record-across-pages", pageRecord, func(r walRecord, at lsn) bool {
		return r.contains(at) && at > r.start.roundUp(pageSize) && r.spans(pageSize) && at.distance(pageSize) > nearby
	}},
	{"segment-boundary", segmentSwitch, func(r walRecord, at lsn) bool { return at%segmentSize == 0 && at == r.next }},
	{"segment-boundary-in-record", segmentRecord, func(r walRecord, at lsn) bool { return at%segmentSize == 0 && r.contains(at) }},
	{"near-segment-boundary", segmentRecord, func(_ walRecord, at lsn) bool {
		return at%segmentSize != 0 && at.distance(segmentSize) <= nearby
	}},
	{"record-across-segments", segmentRecord, func(r walRecord, at lsn) bool {
		return r.contains(at) && at > r.start.roundUp(segmentSize)+nearby && r.spans(segmentSize)
	}},
	{"deep-in-large-record", hugeRecord, func(r walRecord, at lsn) bool { return r.contains(at) && at > r.start+3*segmentSize }},
	{"end-of-large-record", largeRecord, func(r walRecord, at lsn) bool { return r.isLarge() && at == r.end }},
	{"switch-padding", segmentSwitch, func(r walRecord, at lsn) bool { return r.end <= at && at < r.next }},
	{"first-record-of-timeline", newTimeline, func(r walRecord, _ lsn) bool { return r.first }},
	{"checkpoint", checkpoint, func(r walRecord, _ lsn) bool { return strings.HasPrefix(r.name, "XLOG/CHECKPOINT") }},
}

func kindNamed(name string) (kind, bool) {
	at := slices.IndexFunc(kinds, func(k kind) bool { return k.name == name })
	if at < 0 {
		return kind{}, false
	}
	return kinds[at], true
}

// position is a possible cut and the record that it falls in or completes.
type position struct {
	at     lsn
	record walRecord
}

// endsMessage reports whether an unmodified WAL sender can end a message at the position.
func (p position) endsMessage() bool { return p.at%pageSize == 0 || p.at == p.record.next }

// inAlignment reports whether the position completes a record except for its alignment padding.
func (p position) inAlignment() bool {
	return p.record.end-p.record.padding <= p.at && p.at < p.record.end
}

// positionsIn returns possible cuts in ascending order: the edges of each record, header, page and
// segment, and some random bytes.
func positionsIn(records []walRecord, random *rand.Rand) (positions []position) {
	for _, r := range records {
		all := []lsn{r.start + 1, r.start + 4, r.start + 8, r.start.advance(recordHeader), r.end - 8, r.end - 1, r.end, r.next}
		boundaries := []lsn{r.start.roundUp(pageSize), (r.next - 1) / pageSize * pageSize}
		for range 4 {
			inside := r.start + 1 + lsn(random.Uint64N(uint64(r.next-r.start)))
			all = append(all, inside, r.start+1+lsn(random.IntN(recordHeader)))
			boundaries = append(boundaries, inside.roundUp(pageSize))
		}
		for at := r.start.roundUp(segmentSize); at <= r.next; at += segmentSize {
			boundaries = append(boundaries, at)
		}
		for _, at := range boundaries {
			all = append(all, at-8, at-1, at, at+1, at+8, at+pageHeader-1, at+pageHeader+1, at+segmentHeader, at+segmentHeader+1)
		}
		slices.Sort(all)
		for _, at := range slices.Compact(all) {
			// PostgreSQL treats a page that has nothing but its header as invalid, and restarts the
			// WAL receiver forever. No WAL sender ends a message there.
			if r.start < at && at <= r.next && at%pageSize != pageHeader {
				positions = append(positions, position{at, r})
			}
		}
	}
	return positions
}

// pick returns a random position that satisfies a condition.
func pick(positions []position, random *rand.Rand, condition func(position) bool) (position, bool) {
	matching := slices.DeleteFunc(slices.Clone(positions), func(p position) bool { return !condition(p) })
	if len(matching) == 0 {
		return position{}, false
	}
	return matching[random.IntN(len(matching))], true
}
