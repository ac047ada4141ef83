package osuser

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// identities holds the two users of a process that has called Become.
type identities struct{ root, user User }

var switched atomic.Pointer[identities]

// Become makes a process that runs as root continue as the given user. From then on, only the
// functions passed to AsRoot and Access have the rights of root.
//
// The process keeps root as its saved user ID. The user therefore cannot read its memory, which may
// hold the CA key. A program that it starts loses that ID and cannot become root.
func Become(u User) error {
	groups, err := os.Getgroups()
	if err != nil {
		return fmt.Errorf("could not switch to user %s: %w", u.Name, err)
	}
	root := User{GID: os.Getegid(), Groups: groups}
	if err := setIDs(u); err != nil {
		return fmt.Errorf("could not switch to user %s: %w; run the command as that user", u.Name, err)
	}
	switched.Store(&identities{root, u})
	if unix.Access(os.TempDir(), unix.W_OK|unix.X_OK) != nil { // It is private to root.
		err = os.Unsetenv("TMPDIR")
	}
	return errors.Join( // The variables are independent of each other.
		err,
		os.Setenv("HOME", u.Home),
		os.Setenv("USER", u.Name),
		os.Setenv("LOGNAME", u.Name),
	)
}

// Privileged reports whether root has started this process.
func Privileged() bool { return os.Geteuid() == 0 || switched.Load() != nil }

// AsRoot calls work as root if the process has called Become, and otherwise as the current user.
// The change affects all goroutines, so none of them may use the user's directories meanwhile.
func AsRoot(work func() error) error {
	ids := switched.Load()
	if ids == nil || os.Geteuid() == 0 {
		return work()
	}
	defer func() {
		if err := setIDs(ids.user); err != nil {
			panic("could not give up the rights of root: " + err.Error()) // It is not safe to continue.
		}
	}()
	if err := setIDs(ids.root); err != nil {
		return fmt.Errorf("could not regain the rights of root: %w", err)
	}
	return work()
}

// Exposed reports whether the process has called Become, and that user controls the path.
func Exposed(path string) bool {
	ids := switched.Load()
	controls := true
	if ids == nil {
		return false
	}
	_ = AsRoot(func() error { // After an error, the path counts as exposed.
		controls = ids.user.Controls(path)
		return nil
	})
	return controls
}

// Access calls use for a path that the operator has named. It does so with AsRoot, unless the path
// is exposed and could thus lead root to any other file.
func Access[T any](path string, use func(path string) (T, error)) (result T, err error) {
	if Exposed(path) {
		if result, err = use(path); errors.Is(err, fs.ErrPermission) {
			err = fmt.Errorf("%w; pghad accesses this path as the user %s, who could replace it; use a directory that this user cannot change",
				err, switched.Load().user.Name)
		}
		return result, err
	}
	err = AsRoot(func() (err error) {
		result, err = use(path)
		return err
	})
	return result, err
}
