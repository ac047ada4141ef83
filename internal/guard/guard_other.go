//go:build !linux

package guard

import (
	"errors"
	"fmt"
)

// Run returns errors.ErrUnsupported. The guard requires the parent-death signal, subreapers and
// timers of Linux.
func Run(Config) (int, error) {
	return 0, fmt.Errorf("the guard requires Linux: %w", errors.ErrUnsupported)
}
