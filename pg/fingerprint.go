package pg

import "context"

// Fingerprint identifies a WAL record by its content. A position alone cannot do that, because two
// copies of a server write different WAL at the same timeline and LSN.
type Fingerprint struct {
	Position Position `json:"position"` // the end of the record
	Digest   string   `json:"digest"`   // meaningful only to the WALComparer that created it
}

// WALComparer is an optional interface of a Controller that proves that another server has the same
// WAL as the local one. Without it, ha.Node can compare only timeline histories, and does not track
// a committed position.
//
// Both methods may be called while another method is running.
type WALComparer interface {
	// Fingerprint returns the fingerprint of the last complete record that ends at or before the
	// given position of the local WAL. The server may be running or stopped. The call reads only a
	// few pages, so it is cheap enough for every observation. It returns ErrWALRemoved if it cannot
	// find such a record.
	Fingerprint(ctx context.Context, at Position) (Fingerprint, error)
	// CompareWAL returns nil if the WAL of the given server contains the record. It returns
	// ErrDiverged if that server has different WAL at the record's LSN, or if its WAL ends earlier.
	// It returns ErrWALRemoved if the server no longer has the WAL at that LSN. The local WAL is not
	// read, so it may have been removed or overwritten since the fingerprint was taken.
	CompareWAL(ctx context.Context, up Upstream, f Fingerprint) error
}
