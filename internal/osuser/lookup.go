// Package osuser looks up operating system users, and lets a command that root has started run as
// one of them.
package osuser

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
)

// Postgres is the user that PostgreSQL's packages create.
const Postgres = "postgres"

// User is an operating system user.
type User struct {
	Name, Home string
	UID, GID   int
	Groups     []int // sorted; includes GID
}

// Credential returns the IDs with which root starts a program as the user.
func (u User) Credential() *syscall.Credential {
	credential := &syscall.Credential{Uid: uint32(u.UID), Gid: uint32(u.GID)} //nolint:gosec // IDs have 32 bits
	for _, group := range u.Groups {
		credential.Groups = append(credential.Groups, uint32(group)) //nolint:gosec // as above
	}
	return credential
}

// directoryTimeout limits a request to a directory service.
const directoryTimeout = 30 * time.Second

// Lookup returns the user with the given name.
func Lookup(name string) (User, error) { return lookup(name, user.Lookup) }

// current caches the results of Current by user ID, so that a failover never waits for a directory
// service.
var current sync.Map

// Current returns the user that this process runs as.
func Current() (User, error) {
	uid := strconv.Itoa(os.Geteuid())
	cached, _ := current.Load(uid)
	if found, ok := cached.(User); ok {
		return found, nil
	}
	found, err := lookup(uid, user.LookupId)
	if err != nil { // In a container, only the environment may name the user.
		found, err = lookup(uid, func(string) (*user.User, error) { return user.Current() })
	}
	if err == nil {
		current.Store(uid, found)
	}
	return found, err
}

// lookup falls back to the system's tools, because a static Go program reads only /etc/passwd and
// cannot use a directory service such as SSSD.
func lookup(key string, local func(string) (*user.User, error)) (User, error) {
	var groups []string
	found, err := local(key)
	if err == nil {
		groups, _ = found.GroupIds() // A missing group only withholds access.
	} else if entry := strings.Split(output("getent", "passwd", "--", key), ":"); len(entry) == 7 {
		found = &user.User{Username: entry[0], Uid: entry[2], Gid: entry[3], HomeDir: entry[5]}
		groups = strings.Fields(output("id", "-G", "--", found.Username))
	} else {
		return User{}, err
	}
	uid, errUID := strconv.Atoi(found.Uid)
	gid, errGID := strconv.Atoi(found.Gid)
	if err := errors.Join(errUID, errGID); err != nil {
		return User{}, fmt.Errorf("invalid ID of user %s: %w", found.Username, err)
	}
	ids := []int{gid}
	for _, group := range groups {
		if id, err := strconv.Atoi(group); err == nil {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return User{Name: found.Username, Home: found.HomeDir, UID: uid, GID: gid, Groups: slices.Compact(ids)}, nil
}

// output returns the output of a system program, or "" if it fails.
func output(program string, args ...string) string {
	ctx, cancel := context.WithTimeout(context.Background(), directoryTimeout)
	defer cancel()
	text, err := exec.CommandContext(ctx, program, args...).Output() //nolint:gosec // the callers name the program
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(text))
}
