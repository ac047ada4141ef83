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
	errGroups := syscall.Setgroups(u.Groups)
	errGID := syscall.Setresgid(u.GID, u.GID, u.GID)
	// The process must give up the rights of root even if it could not change its groups.
	errUID := syscall.Setresuid(u.UID, u.UID, 0)
	return errors.Join(errGroups, errGID, errUID)
}
