package host

import (
	"errors"
	"fmt"
	"os"
	"os/user"
	"slices"
	"strconv"
	"syscall"
)

// User is the operating system user that the server runs as.
type User struct {
	Name   string
	UID    uint32
	GID    uint32
	Home   string
	Change bool // the controller runs as root and must switch to this user

	Effects Effects // hooks for the file operations of this user
}

// defaultServerUser is the server's user when the controller runs as root. PostgreSQL packages
// create this user.
const defaultServerUser = "postgres"

// LookupUser looks up the server's user. PostgreSQL refuses to run as root, and only root can
// switch to another user.
func LookupUser(name string) (User, error) {
	self, err := user.Current()
	if err != nil {
		return User{}, fmt.Errorf("look up current user: %w", err)
	}
	root := os.Geteuid() == 0
	if name == "" {
		name = self.Username
		if root {
			name = defaultServerUser
		}
	}
	found := self
	if name != self.Username {
		if !root {
			return User{}, fmt.Errorf("cannot run the server as user %q: only root can switch users; leave User empty or run as %s", name, name)
		}
		if found, err = user.Lookup(name); err != nil {
			return User{}, fmt.Errorf("could not find server user %q: %w; create the user or set User", name, err)
		}
	}
	uid, errUID := strconv.ParseUint(found.Uid, 10, 32)
	gid, errGID := strconv.ParseUint(found.Gid, 10, 32)
	if err := errors.Join(errUID, errGID); err != nil {
		return User{}, fmt.Errorf("invalid ID of server user %q: %w", name, err)
	}
	if uid == 0 {
		return User{}, errors.New("PostgreSQL cannot run as root; set User to an unprivileged user such as postgres")
	}
	return User{Name: found.Username, UID: uint32(uid), GID: uint32(gid), Home: found.HomeDir, Change: root}, nil
}

// Attributes returns process attributes that run a child as this user and in a new session, so that
// signals sent to the controller's terminal or process group do not reach it.
func (u User) Attributes() *syscall.SysProcAttr {
	attributes := &syscall.SysProcAttr{Setsid: true}
	if u.Change {
		attributes.Credential = &syscall.Credential{Uid: u.UID, Gid: u.GID, Groups: u.Groups()}
	}
	return attributes
}

// Groups returns the user's supplementary groups, or nil if they cannot be looked up. On Debian,
// one of these groups grants access to the TLS key.
func (u User) Groups() []uint32 {
	found, err := user.LookupId(strconv.FormatUint(uint64(u.UID), 10))
	if err != nil {
		return nil
	}
	ids, err := found.GroupIds()
	if err != nil {
		return nil
	}
	var groups []uint32
	for _, id := range ids {
		if gid, err := strconv.ParseUint(id, 10, 32); err == nil {
			groups = append(groups, uint32(gid))
		}
	}
	slices.Sort(groups)
	return groups
}

// OwnLink makes this user the owner of a symlink, without following it.
func (u User) OwnLink(path string) error {
	if !u.Change {
		return nil
	}
	return os.Lchown(path, int(u.UID), int(u.GID))
}

// Own makes this user the owner of a file.
func (u User) Own(path string) error {
	if !u.Change {
		return nil
	}
	return os.Chown(path, int(u.UID), int(u.GID))
}
