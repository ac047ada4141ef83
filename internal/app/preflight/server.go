package preflight

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/pg/pgctl"
)

// CheckGuard rejects the setting "on_exit: keep" if PostgreSQL runs without a guard.
func CheckGuard(cfg *config.Config) error {
	if cfg.OnExit == string(ha.ExitKeep) && !localnode.HasGuard(cfg) {
		return cfg.Problem("on_exit", "keep requires a guard process, which is available only on Linux; set on_exit: stop")
	}
	return nil
}

// guardWarnings warns if PostgreSQL runs without a guard.
func guardWarnings(cfg *config.Config) []config.Problem {
	if localnode.HasGuard(cfg) || cfg.Witness.Enabled {
		return nil
	}
	without := "PostgreSQL runs without a guard process (guard.use is never, or the system is not Linux): "
	if cfg.Mode == string(quorum.ModeAsync) {
		return []config.Problem{cfg.Remark("guard.use", without+
			"if pghad is killed or hangs and another node is promoted, both will accept writes, because nothing else prevents split brain in async mode")}
	}
	return []config.Problem{cfg.Remark("guard.use", without+
		"if pghad is killed or hangs, PostgreSQL keeps serving reads that may be stale, and its commits wait indefinitely")}
}

// watchdogClass is the sysfs directory that describes the watchdog devices.
const watchdogClass = "/sys/class/watchdog"

// watchdogWarnings warns about a watchdog device that cannot be disarmed. Such a device resets the
// host whenever the guard closes it, even in a planned shutdown. The class argument is
// watchdogClass, except in tests.
func watchdogWarnings(cfg *config.Config, class string) []config.Problem {
	if cfg.Guard.Watchdog == "" || !localnode.HasGuard(cfg) {
		return nil
	}
	name := filepath.Base(cfg.Guard.Watchdog)
	if name == "watchdog" { // the legacy name of the first device
		name = "watchdog0"
	}
	text, err := os.ReadFile(filepath.Join(class, name, "nowayout")) //nolint:gosec // a sysfs file
	if err != nil || strings.TrimSpace(string(text)) != "1" {
		return nil // The guard reports errors with the device itself.
	}
	return []config.Problem{cfg.Remark("guard.watchdog", fmt.Sprintf("%s cannot be disarmed (nowayout), so a switchover, a PostgreSQL restart or stopping pghad will reset this host; "+
		"load its kernel module with nowayout=0, or remove guard.watchdog", cfg.Guard.Watchdog))}
}

// checkCommands verifies that the programs in postgres.commands exist, and that the service would
// start PostgreSQL with the settings that pghad manages.
func checkCommands(cfg *config.Config) error { return checkService(cfg, debianConfigurations) }

func checkService(cfg *config.Config, configurations string) error {
	commands := cfg.Postgres.Commands
	if !commands.Used() {
		return nil
	}
	const start = "postgres.commands.start"
	for _, command := range []struct {
		key  string
		argv []string
	}{{start, commands.Start}, {"postgres.commands.stop", commands.Stop}, {"postgres.commands.status", commands.Status}} {
		if len(command.argv) == 0 {
			continue
		}
		if _, err := exec.LookPath(command.argv[0]); err != nil {
			return cfg.Problem(command.key, fmt.Sprintf("%v; specify a program that is executable by the user that runs pghad", err))
		}
	}
	found, _ := filepath.Glob(configurations) // The pattern is a valid constant.
	for _, file := range found {
		if at, err := conf.DataDirOf(file); err != nil || at != cfg.Postgres.DataDir {
			continue
		}
		if err := conf.CheckServiceFile(file, cfg.Postgres.DataDir); err != nil {
			return cfg.Problem(start, err.Error())
		}
	}
	return nil
}

// protectionWarnings explains how to protect canceled commits, if the node's running server does
// not.
func protectionWarnings(ctx context.Context, cfg *config.Config, store dcs.Store) []config.Problem {
	now, _ := stores.ReadRecords(ctx, cfg, store) // Check reports an unavailable store.
	own, _ := now.Member(cfg.Node)
	needsProtection := !cfg.Witness.Enabled && cfg.Mode != string(quorum.ModeAsync)
	if !needsProtection || own.ProtectsCommits || !localnode.HoldsData(cfg) {
		return nil
	}
	remedy := "run sudo pghad restart --pending"
	if !cfg.Postgres.ProtectCommits {
		remedy = "run sudo pghad edit-config --set postgres.protect_commits=true, and then sudo pghad restart --pending"
	} else if err := pgctl.Inspect(localnode.LocalServer(cfg)).CheckCommitModule(ctx); err != nil {
		remedy = err.Error()
	} else if own.Server == 0 {
		return nil
	}
	return []config.Problem{cfg.Remark("postgres.protect_commits", "a failover can lose commits whose clients have timed out; "+remedy)}
}
