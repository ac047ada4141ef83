package osuser

import (
	"errors"
	"syscall"
)

// setIDs changes the real and effective IDs of all threads, and keeps root as the saved user ID.
func setIDs(u User) error {
	if err := syscall.Setresuid(0, 0, 0); err != nil { // Only root may change the groups.
		return err
	}
	// The process must give up the rights of root even if it could not change its groups.
	return errors.Join(syscall.Setgroups(u.Groups), syscall.Setresgid(u.GID, u.GID, u.GID), syscall.Setresuid(u.UID, u.UID, 0))
}
