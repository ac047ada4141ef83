package pg

import "context"

// Retainer is an optional interface of a Controller. Before ha.Node replaces data that may have
// the only copy of some commits, it uses this interface to keep the data directory.
type Retainer interface {
	// CanRetain returns ErrDiskFull if there is no room for both the current data and a new clone.
	// The server may be running.
	CanRetain(ctx context.Context) error
	// Retain keeps the data of a stopped server in a separate directory, and returns the path of
	// that directory. If move is true, the data is moved and the server is left without data.
	// Otherwise it is copied, so that the server can be rewound.
	//
	// The label consists of letters, digits and hyphens. Repeating a call with the same label keeps
	// no second copy. Retain returns ErrDiskFull, without having changed anything, if there is no
	// room.
	Retain(ctx context.Context, label string, move bool) (dir string, err error)
}
