package operation

import (
	"errors"

	"github.com/pghad/pghad/ha/record"
)

// ErrNoStream means that a switchover was refused because the target is not streaming from the
// primary, so a retry may succeed shortly. It is returned together with ErrRefused.
var ErrNoStream = errors.New("no eligible replica is streaming from the primary")

// CutCopy describes a running clone or rewind that reads from the primary. A switchover would
// interrupt the operation, which would then have to start over.
type CutCopy struct {
	Node     string
	Progress record.Progress
}
