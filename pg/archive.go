package pg

import "context"

// ArchiveReader is an optional interface of a Controller. If a standby needs WAL that its upstream
// has removed, ha.Node uses this interface before it re-clones the standby.
type ArchiveReader interface {
	// ReadsArchive reports whether a WAL archive is configured. It does not block.
	ReadsArchive() bool
	// CatchUp adds archived WAL to a fenced standby, so that it can stream from the given upstream
	// again. It adds only WAL that continues the standby's own WAL and that the upstream's WAL
	// continues, so the effect is the same as if the standby had streamed from that upstream.
	//
	// The server keeps running while the WAL is fetched, and is stopped before any of it is added.
	// The position of a running, fenced standby therefore never changes. After a successful call,
	// use StartStandby to replay the WAL. After an error, the server may be stopped and may have
	// a part of the WAL.
	//
	// ErrRestoreCommand means that the archive lacks some of the WAL or has different WAL.
	// ErrDiskFull means that there is no room for the WAL.
	CatchUp(ctx context.Context, up Upstream) error
}

// ArchiveFinisher is an optional interface of a Controller. A shutdown does not wait for the WAL
// archive, because the next primary archives the remaining files. ha.Node uses this interface when
// there will be no next primary for the time being, as when the whole cluster is stopped.
type ArchiveFinisher interface {
	// FinishArchiving archives the complete WAL files of a stopped primary, for as long as the write
	// lease is valid. It does nothing if the server was not archiving before it stopped. It has a
	// time limit of its own. After an error, the remaining files are archived after the next start.
	FinishArchiving(ctx context.Context, lease Warrant) error
}
