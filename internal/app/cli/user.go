package cli

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/app/statedir"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/osuser"
)

// leaveRoot runs before every command. If root has started the command on a node, it switches to
// the user that PostgreSQL runs as. That user can put links and programs into the node's
// directories, and root would follow and run them. A step that needs root must ask for it with
// osuser.AsRoot or osuser.Access.
func (a *app) leaveRoot(cmd *cobra.Command) error {
	flag := cmd.Flags().Lookup("config")
	// The service manager chooses the user of the agent.
	isService := cmd.Name() == "run"
	if !a.mayLeaveRoot() || flag == nil || isService {
		return nil
	}
	file := a.configFile(flag.Value.String())
	if postgres, err := osuser.Lookup(osuser.Postgres); err == nil && file != "" && postgres.Controls(file) {
		if isRootsFile(filepath.Dir(file), filepath.Base(file)) && isHidden(file, postgres) {
			return nil // Only an agent that runs as root can read the file.
		}
		return osuser.Become(postgres) // The file must not choose the user.
	}
	cfg := config.Peek(cmd.Context(), config.Options{File: file, Env: a.Env})
	if cfg == nil {
		return task.Failed(fmt.Errorf("could not finish reading %s: %w", file, task.StopReason(cmd.Context())))
	}
	if user, found := nodeUser(cmd.Context(), cfg); found {
		return osuser.Become(user)
	}
	return nil
}

// leaveRootForNewNode is leaveRoot for a host without a configuration file.
func (a *app) leaveRootForNewNode() error {
	if postgres, err := osuser.Lookup(osuser.Postgres); err == nil && a.mayLeaveRoot() {
		return osuser.Become(postgres)
	}
	return nil
}

// mayLeaveRoot is false for a caller that embeds Run, because the change affects its whole process.
func (a *app) mayLeaveRoot() bool { return os.Geteuid() == 0 && a.Out == os.Stdout }

// nodeUser returns the user that commands run as. It returns false if the configuration refers to
// no directory of that user, or if the node's agent runs as root, whose files only root can use.
func nodeUser(ctx context.Context, cfg *config.Config) (osuser.User, bool) {
	p := cfg.Postgres
	user, err := osuser.Lookup(cmp.Or(p.OSUser, osuser.Postgres))
	controls := func(dir string) bool { return dir != "" && user.Controls(dir) }
	if err == nil && slices.ContainsFunc([]string{p.StateDir, p.DataDir, p.BinDir}, controls) && !agentIsRoot(cfg, user) {
		return user, user.UID != 0
	}
	// The unit has the last word, because a mistake can also leave a file to root.
	if name := (setup.Place{File: cfg.File()}).ServiceUser(ctx); name != "" && p.StateDir != "" {
		user, err = osuser.Lookup(name)
		return user, err == nil && user.UID != 0
	}
	return user, false
}

// agentIsRoot reports whether the agent needs a secret that only root can read, or has written its
// state as root. It ignores evidence that the given user could forge with a link.
func agentIsRoot(cfg *config.Config, user osuser.User) bool {
	secretFiles := []string{
		cfg.DCS.PasswordFile,
		cfg.DCS.TLS.KeyFile,
		cfg.API.PasswordFile,
		cfg.API.TLS.KeyFile,
		cfg.Postgres.Replication.PasswordFile,
	}
	for _, path := range secretFiles {
		if !filepath.IsAbs(path) || user.Controls(path) {
			continue
		}
		if target, err := filepath.EvalSymlinks(path); err == nil && isHidden(target, user) {
			return true
		}
	}
	return isRootsFile(cfg.Postgres.StateDir, statedir.StateFile)
}

// isRootsFile reports whether a directory has a regular file of root that is not a link of any kind.
func isRootsFile(path, name string) bool {
	dir, err := unix.Open(path, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer unix.Close(dir) //nolint:errcheck // the directory is only read
	var file unix.Stat_t
	if unix.Fstatat(dir, name, &file, unix.AT_SYMLINK_NOFOLLOW) != nil {
		return false
	}
	isRegular := file.Mode&unix.S_IFMT == unix.S_IFREG
	return isRegular && file.Uid == 0 && file.Nlink == 1
}

// isHidden reports whether the mode of a file, or of a directory above it, keeps the user from
// reading it.
func isHidden(path string, user osuser.User) bool {
	const read, search = 0o4, 0o1
	for needed := os.FileMode(read); path != filepath.Dir(path); path, needed = filepath.Dir(path), search {
		info, err := os.Lstat(path) // A link hides nothing.
		if err != nil {
			return false
		}
		switch stat, ok := info.Sys().(*syscall.Stat_t); {
		case !ok || int(stat.Uid) == user.UID: // The user can change the mode.
			continue
		case slices.Contains(user.Groups, int(stat.Gid)):
			needed <<= 3
		}
		if info.Mode()&needed == 0 {
			return true
		}
	}
	return false
}
