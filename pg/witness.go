package pg

import "context"

// Witness is implemented by a Controller that stores only WAL. Its server behaves like a standby
// that has no data files. It acknowledges the WAL that it has flushed and sends that WAL to other
// standbys, but it accepts no clients and can never be promoted. An ha.Node with such a controller
// is a witness.
//
// The methods of Controller differ as follows. Status.Replayed is the end of the last complete
// record. Clone discards the stored WAL and starts again at the position given to KeepWAL, or at
// the source's oldest WAL if that is later. Methods that need data files, such as Promote and
// Rewind, return ErrUnsupported.
type Witness interface {
	// KeepWAL sets the oldest position that a standby may request. The witness removes older WAL
	// while it has an upstream, and never removes newer WAL. If there is no room for more, it stops
	// streaming and sets Status.DiskFull. All WAL is kept until the first call, and if the position
	// is zero. KeepWAL does not block.
	KeepWAL(ctx context.Context, from LSN)
}
