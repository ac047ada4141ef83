package peer

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/pg"
)

// WAL reads the WAL of another server over a replication connection.
type WAL struct {
	Session  *client.Session
	Remote   pg.Remote
	Geometry wal.Geometry

	address string
	noSQL   bool
}

// OpenWAL connects to another server to inspect its WAL. The caller must close the session.
func (p *Client) OpenWAL(ctx context.Context, up pg.Upstream) (*WAL, error) {
	s, remote, err := p.OpenReplication(ctx, up)
	if err != nil {
		return nil, err
	}
	ctx, cancel := p.WithStatementTimeout(ctx, "WAL segment size query on "+up.Address())
	defer cancel()
	w := &WAL{Session: s, Remote: remote, address: up.Address(), noSQL: p.cfg.PhysicalOnly}
	if w.Geometry.Segment, err = showSize(ctx, s, "wal_segment_size"); err == nil {
		w.Geometry.Page, err = showSize(ctx, s, "wal_block_size")
	}
	if err != nil {
		s.Close()
		return nil, fmt.Errorf("could not read WAL segment size: %w", err)
	}
	return w, nil
}

// LoadHistory completes the lineage in w.Remote.
func (w *WAL) LoadHistory(ctx context.Context) (err error) {
	w.Remote.Lineage.History, err = FetchHistory(ctx, w.Session, w.address, w.Remote.Lineage.Timeline)
	return err
}

// showSize returns the value of a parameter in bytes.
func showSize(ctx context.Context, s *client.Session, name string) (uint64, error) {
	row, err := s.Row(ctx, "SHOW "+name)
	if err != nil {
		return 0, err
	}
	number := strings.TrimRight(row[0], "MGB")
	size, err := strconv.ParseUint(number, 10, 64)
	return size << map[string]int{"MB": 20, "GB": 30}[row[0][len(number):]], err
}

// CompareWAL returns an error unless the other server has the WAL of a fingerprint.
func (p *Client) CompareWAL(ctx context.Context, up pg.Upstream, f pg.Fingerprint) error {
	w, err := p.OpenWAL(ctx, up)
	if err != nil {
		return err
	}
	defer w.Session.Close()
	ctx, cancel := p.WithStatementTimeout(ctx, "WAL comparison on "+up.Address())
	defer cancel()
	return w.compare(ctx, f)
}

// compare implements CompareWAL. It considers only the WAL that the server has flushed and that
// belongs to its timeline history. The files of an ancestor timeline may continue past the switch
// point, but the server has abandoned that WAL.
func (w *WAL) compare(ctx context.Context, f pg.Fingerprint) error {
	spans, err := datadir.ParseDigest(f)
	if err != nil {
		return err
	}
	if err := w.LoadHistory(ctx); err != nil {
		return err
	}
	at := f.Position
	if w.Remote.Flushed < spans[0].End { // the padding after a segment switch may still be unflushed
		return w.fault(pg.ErrDiverged, "the upstream's WAL ends at %s, before %s", w.Remote.Flushed, at.LSN)
	}
	if owner := w.Remote.Lineage.Owner(at.LSN); owner != at.Timeline {
		return w.fault(pg.ErrDiverged, "the upstream's WAL before %s is on timeline %d instead of %d", at.LSN, owner, at.Timeline)
	}
	for _, span := range spans {
		if err := w.compareSpan(ctx, span); err != nil && (!span.Optional || !errors.Is(err, pg.ErrWALRemoved)) {
			return err
		}
	}
	return nil
}

func (w *WAL) compareSpan(ctx context.Context, span datadir.Span) (err error) {
	var sums map[string]bool
	if !w.noSQL {
		sums, err = w.sumFiles(ctx, span)
	}
	if w.noSQL || client.SQLState(err) == client.NotGranted {
		sums, err = w.sumStream(ctx, span)
	}
	if err != nil {
		return err
	}
	if len(sums) == 0 {
		return w.fault(pg.ErrWALRemoved, "the upstream has no WAL file that contains %s", span.Start)
	}
	if !sums[span.Sum] {
		return w.fault(pg.ErrDiverged, "the upstream has different WAL between %s and %s", span.Start, span.End)
	}
	return nil
}

// sumFiles returns the hash of a span in each WAL file that contains it. The segment of a switch
// point exists on several timelines, and one of those files may be incomplete.
func (w *WAL) sumFiles(ctx context.Context, span datadir.Span) (map[string]bool, error) {
	lineage := w.Remote.Lineage
	offset := uint64(span.Start) % w.Geometry.Segment
	segment := span.Start - pg.LSN(offset)
	var paths []string
	for timeline := lineage.Owner(span.End); timeline <= lineage.Owner(segment+pg.LSN(w.Geometry.Segment)); timeline++ {
		if lineage.Contains(pg.Position{Timeline: timeline, LSN: span.End}) {
			path := "pg_wal/" + w.Geometry.FileName(timeline, segment)
			paths = append(paths, path, path+datadir.PartialSuffix)
		}
	}
	rows, err := w.Session.Rows(ctx, fmt.Sprintf(`SELECT encode(pg_read_binary_file(path, 0, %d, true), 'hex'),
 encode(sha256(pg_read_binary_file(path, %d, %d, true)), 'hex') FROM unnest('{%s}'::text[]) path`,
		wal.PageHeaderSize, offset, uint64(span.End-span.Start), strings.Join(paths, ",")))
	sums := map[string]bool{}
	for _, row := range rows {
		if header, err := hex.DecodeString(row[0]); err == nil && wal.IsPage(header, segment) && row[1] != "" {
			sums[row[1]] = true
		}
	}
	return sums, err
}

// sumStream is like sumFiles, but needs only the REPLICATION attribute. It is not the first choice,
// because the server briefly lists the connection as a standby and logs an error for removed WAL.
func (w *WAL) sumStream(ctx context.Context, span datadir.Span) (map[string]bool, error) {
	data, err := w.Stream(ctx, span.Start, span.End)
	switch state := client.SQLState(err); {
	case err == nil && data == nil:
		return map[string]bool{}, nil
	case state == client.NotGranted, state == client.FeatureNotSupported:
		return nil, fmt.Errorf("%w: the replication role can neither read nor stream WAL: %w", errors.ErrUnsupported, err)
	case err != nil:
		return nil, err
	}
	return map[string]bool{datadir.Sum(data): true}, nil
}

func (w *WAL) fault(kind error, format string, args ...any) error {
	return &pg.FaultError{Kind: kind, Address: w.address, Err: fmt.Errorf(format, args...)}
}

// PageReader returns a reader that fetches single pages. A page that the replication role may not
// read counts as missing.
func (w *WAL) PageReader(ctx context.Context, lineage pg.Lineage) *wal.Reader {
	files := wal.Files{Directory: "pg_wal", Geometry: w.Geometry, Lineage: lineage}
	return &wal.Reader{Geometry: w.Geometry, LoadPage: func(address uint64) ([]byte, error) {
		row, err := w.Session.Row(ctx, fmt.Sprintf("SELECT encode(pg_read_binary_file('%s', %d, %d, true), 'hex')",
			files.Path(pg.LSN(address)), address%w.Geometry.Segment, w.Geometry.Page))
		if client.SQLState(err) == client.NotGranted {
			return nil, nil
		}
		if err != nil {
			return nil, err
		}
		return hex.DecodeString(row[0])
	}}
}
