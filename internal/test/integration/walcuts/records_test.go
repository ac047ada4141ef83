package walcuts_test

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
)

// lsn is a WAL position. A cut at an lsn delivers all bytes before it.
type lsn uint64

const (
	pageSize    = 8 << 10
	segmentSize = 1 << 20

	recordHeader  = 24
	pageHeader    = 24
	segmentHeader = 40
)

func (l lsn) String() string { return fmt.Sprintf("%X/%X", uint64(l)>>32, uint64(l)&0xffffffff) }

func parseLSN(text string) (lsn, error) {
	var high, low uint64
	_, err := fmt.Sscanf(text, "%X/%X", &high, &low)
	return lsn(high<<32 | low), err
}

// roundUp returns the first multiple of size at or after l.
func (l lsn) roundUp(size lsn) lsn { return (l + size - 1) / size * size }

// distance returns the distance to the nearest multiple of size.
func (l lsn) distance(size lsn) lsn { return min(l%size, size-l%size) }

// skipHeader returns the first position at or after l that can hold record data, provided that l is
// not inside a page header.
func (l lsn) skipHeader() lsn {
	switch {
	case l%segmentSize == 0:
		return l + segmentHeader
	case l%pageSize == 0:
		return l + pageHeader
	}
	return l
}

// advance returns the position after n bytes of record data.
func (l lsn) advance(n lsn) lsn {
	for n > 0 {
		l = l.skipHeader()
		step := min(n, pageSize-l%pageSize)
		l, n = l+step, n-step
	}
	return l
}

// walRecord is a record as pg_waldump reports it. The test does not use pghad's WAL parser, because
// that parser is under test.
type walRecord struct {
	start, end lsn    // end includes the alignment padding
	padding    lsn    // the length of the alignment padding
	next       lsn    // like end, but includes the padding after a switch
	name       string // such as XLOG/SWITCH
	first      bool   // the first record of its timeline
}

func (r walRecord) String() string { return fmt.Sprintf("%s from %s to %s", r.name, r.start, r.end) }

func (r walRecord) contains(at lsn) bool { return r.start < at && at < r.end }
func (r walRecord) spans(size lsn) bool  { return r.start/size != (r.end-1)/size }
func (r walRecord) isLarge() bool        { return r.end-r.start > segmentSize }

var dumpLine = regexp.MustCompile(`(?m)^rmgr: (\S+) +len \(rec/tot\): *\d+/ *(\d+), tx: *\d+, lsn: (\S+), prev \S+ desc: (\S+)`)

// dumpWAL returns the complete records of a timeline between two positions.
func dumpWAL(ctx context.Context, binDir, walDir string, timeline uint32, from, to lsn) ([]walRecord, error) {
	// Without file names, pg_waldump reads the segment size from any file, which may be a preallocated one.
	file := func(at lsn) string {
		return fmt.Sprintf("%08X%08X%08X", timeline, uint64(at>>32), uint32(at)/uint32(segmentSize))
	}
	cmd := exec.CommandContext(ctx, filepath.Join(binDir, "pg_waldump"), "-p", walDir, "-s", from.String(), "-e", to.String(), file(from), file(to-1))
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output() // also fails if the range ends inside a record
	var records []walRecord
	for _, match := range dumpLine.FindAllStringSubmatch(string(out), -1) {
		length, _ := strconv.ParseUint(match[2], 10, 64) // only digits
		start, err := parseLSN(match[3])
		if err != nil {
			return nil, err
		}
		end := start.advance(lsn(length))
		r := walRecord{start: start, end: end.roundUp(8), padding: end.roundUp(8) - end, name: match[1] + "/" + match[4]}
		if r.next = r.end; r.name == "XLOG/SWITCH" {
			r.next = r.end.roundUp(segmentSize)
		}
		// This check confirms the arithmetic that all kinds of cuts rely on.
		if n := len(records); n > 0 && records[n-1].next.skipHeader() != start {
			return nil, fmt.Errorf("record %s does not follow %s", r, records[n-1])
		}
		records = append(records, r)
	}
	if len(records) == 0 {
		return nil, fmt.Errorf("pg_waldump found no record from %s to %s: %w: %s", from, to, err, &stderr)
	}
	return records, nil
}
