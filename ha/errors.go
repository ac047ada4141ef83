package ha

import "errors"

// Errors that a Node reports. Test for them with [errors.Is].
var (
	// ErrForeignData indicates that the data directory belongs to another cluster. The node has not
	// changed anything.
	ErrForeignData = errors.New("data directory belongs to another cluster")
	// ErrResigned indicates that the leader ended its term because its server could not serve
	// clients.
	ErrResigned = errors.New("resigned")
	// ErrHandedOver indicates that a term ended with a switchover.
	ErrHandedOver = errors.New("handed over")
)
