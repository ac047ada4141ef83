//go:build !linux

package osuser

import "errors"

// setIDs fails, because other systems have no portable way to keep only the saved user ID.
func setIDs(User) error { return errors.ErrUnsupported }
