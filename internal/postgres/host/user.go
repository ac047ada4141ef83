package host

import (
	"errors"
	"fmt"
	"os"
	"syscall"

	"github.com/pghad/pghad/internal/osuser"
)

// User is the operating system user that the server runs as.
type User struct {
	Name   string
	UID    uint32
	GID    uint32
	Home   string
	Change bool // the controller runs as root and must switch to this user
	groups []int

	Effects Effects // hooks for the file operations of this user
}

// LookupUser looks up the server's user. PostgreSQL refuses to run as root, and only root can
// switch to another user.
func LookupUser(name string) (User, error) {
	self, err := osuser.Current()
	if err != nil {
		return User{}, fmt.Errorf("could not look up current user: %w", err)
	}
	root := os.Geteuid() == 0
	if name == "" {
		name = self.Name
		if root {
			name = osuser.Postgres
		}
	}
	found := self
	if name != self.Name {
		if !root {
			return User{}, fmt.Errorf("cannot run the server as user %q: only root can switch users; leave Config.User empty or run as %s", name, name)
		}
		if found, err = osuser.Lookup(name); err != nil {
			return User{}, fmt.Errorf("could not find server user %q: %w; create the user or set Config.User", name, err)
		}
	}
	if found.UID == 0 {
		return User{}, errors.New("PostgreSQL cannot run as root; set Config.User to an unprivileged user such as postgres")
	}
	return User{
		Name:   found.Name,
		UID:    uint32(found.UID), //nolint:gosec // IDs fit in 32 bits
		GID:    uint32(found.GID), //nolint:gosec // IDs fit in 32 bits
		Home:   found.Home,
		Change: root,
		groups: found.Groups,
	}, nil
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

// Groups returns the user's groups. On Debian, one of them grants access to the TLS key.
func (u User) Groups() (groups []uint32) {
	for _, id := range u.groups {
		groups = append(groups, uint32(id)) //nolint:gosec // IDs fit in 32 bits
	}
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

// CheckWritable returns an error if the user cannot create files in one of its own directories.
func (u User) CheckWritable(dir string) error {
	const write = 0o2
	if err := syscall.Access(dir, write); err != nil {
		return err
	}
	var stat syscall.Stat_t
	if err := syscall.Stat(dir, &stat); err != nil || !u.Change {
		return err
	}
	// Root has passed the test above regardless of the permissions.
	writable := stat.Mode&0o022 != 0 // by the group or by others
	if stat.Uid == u.UID {
		writable = stat.Mode&0o200 != 0
	}
	if !writable {
		return syscall.EACCES
	}
	return nil
}
