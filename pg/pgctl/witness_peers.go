package pgctl

import (
	"context"
	"crypto/tls"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/pg"
)

// A witness may not run SQL, because SQL would give it access to tables and to the server's files.
// This file has the queries that use the physical replication protocol instead. Other nodes fall back
// to them; see peers.withFallback.

func newWitnessPeers(cfg Config) *peers {
	b := &base{cfg: cfg, clock: cfg.Clock, log: cfg.Logger}
	return &peers{base: b, credentials: &credentials{base: b}, witness: true, noSQL: true}
}

// hasWitnessCertificate reports whether the node logs in as Config.WitnessUser. It reads the file
// each time, so that a new certificate needs no restart.
func (cfg *Config) hasWitnessCertificate() bool {
	if cfg.WitnessUser == "" {
		return false
	}
	pair, err := tls.LoadX509KeyPair(cfg.SSLCert, cfg.SSLKey)
	return err == nil && pair.Leaf != nil && pair.Leaf.Subject.CommonName == cfg.WitnessUser
}

// isStandby reports whether the server is in recovery. The session settings turn
// default_transaction_read_only off, so only recovery makes a transaction read-only. PostgreSQL 13
// lacks in_hot_standby.
func isStandby(ctx context.Context, s *client.Session) (bool, error) {
	row, err := s.Row(ctx, "SHOW transaction_read_only")
	return err == nil && row[0] == "on", err
}

// stream returns a range of one segment, or nil if the server has removed or not yet flushed it.
// The lineage of the server must be complete.
func (w *remoteWAL) stream(ctx context.Context, start, end pg.LSN) ([]byte, error) {
	if end > w.remote.Flushed {
		return nil, nil
	}
	lineage := w.remote.Lineage
	size := pg.LSN(w.geometry.Segment)
	from := start - start%maxSendSize
	// The file of the last timeline in a segment also has the WAL of the earlier ones, whose own
	// files may have been renamed.
	for timeline := lineage.Owner(start - start%size + size); timeline >= lineage.Owner(end); timeline-- {
		if !lineage.Contains(pg.Position{Timeline: timeline, LSN: end}) {
			continue
		}
		switch data, err := w.session.StreamWAL(ctx, timeline, from, end); {
		case client.SQLState(err) == client.UndefinedFile:
		case err != nil:
			return nil, err
		case wal.IsPage(data, from): // otherwise the file is recycled or incomplete
			return data[start-from:], nil
		}
	}
	return nil, nil
}

// firstMissingSegment is diagnose.FirstMissingWAL without SQL. PostgreSQL removes the
// oldest segments first, so it checks only the two with which a stream would start.
func (w *remoteWAL) firstMissingSegment(ctx context.Context, from pg.LSN) (_ string, err error) {
	if w.remote.Lineage.History, err = fetchHistory(ctx, w.session, w.address, w.remote.Lineage.Timeline); err != nil {
		return "", err
	}
	size := pg.LSN(w.geometry.Segment)
	for at := from - from%size; at <= from+size && at+wal.PageHeaderSize <= w.remote.Flushed; at += size {
		if header, err := w.stream(ctx, at, at+wal.PageHeaderSize); header == nil {
			return w.geometry.FileName(0, at)[8:], err
		}
	}
	return "", nil
}
