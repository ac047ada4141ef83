package cli

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/pghad/pghad/internal/app/config"
)

// becomeAgentUser re-executes the command as the agent's operating system user if root started the
// command. Otherwise root would create files that the agent cannot read. The function returns only
// if the user does not have to change or the change failed.
func (a *app) becomeAgentUser(cfg *config.Config) error {
	if os.Geteuid() != 0 || a.Out != os.Stdout { // A caller that embeds Run keeps its process.
		return nil
	}
	account, err := user.Lookup(cmp.Or(cfg.Postgres.OSUser, "postgres"))
	if err != nil {
		return nil //nolint:nilerr // the command reports the missing user
	}
	uid, errUID := strconv.Atoi(account.Uid)
	gid, errGID := strconv.Atoi(account.Gid)
	names, errGroups := account.GroupIds()
	groups := []int{gid}
	for _, name := range names {
		if group, err := strconv.Atoi(name); err == nil {
			groups = append(groups, group)
		}
	}
	program, errProgram := os.Executable()
	if err := errors.Join(errUID, errGID, errGroups, errProgram); err != nil {
		return fmt.Errorf("could not switch to user %s: %w", account.Username, err)
	}
	if uid == 0 || !agentRunsAs(cfg, uid, groups) {
		return nil
	}
	env := slices.DeleteFunc(slices.Clone(a.Env), func(entry string) bool {
		name, _, _ := strings.Cut(entry, "=")
		return name == "HOME" || name == "USER" || name == "LOGNAME"
	})
	env = append(env, "HOME="+account.HomeDir, "USER="+account.Username, "LOGNAME="+account.Username)
	if err = errors.Join(syscall.Setgroups(groups), syscall.Setgid(gid), syscall.Setuid(uid)); err == nil {
		err = syscall.Exec(program, os.Args, env) //nolint:gosec // this program, with its own arguments
	}
	return fmt.Errorf("could not run %s as user %s: %w", program, account.Username, err)
}

// agentRunsAs reports whether the agent runs as the user with the given IDs, judging by the owner
// of its state file. If the agent has never run on this host, the result is true if that user can
// read the configuration file.
func agentRunsAs(cfg *config.Config, uid int, groups []int) bool {
	var stat syscall.Stat_t
	if syscall.Stat(filepath.Join(cfg.Postgres.StateDir, "state.json"), &stat) == nil {
		return int(stat.Uid) == uid
	}
	return syscall.Stat(cfg.File(), &stat) == nil &&
		(int(stat.Uid) == uid || stat.Mode&0o040 != 0 && slices.Contains(groups, int(stat.Gid)) || stat.Mode&0o004 != 0)
}
