package daemon

import (
	"fmt"
	"os/exec"
	"path/filepath"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/pg/pgctl"
)

// commandsOf returns the commands that control PostgreSQL through a service manager, or nil if none
// are configured.
func commandsOf(cfg *config.Config) *pgctl.Commands {
	c := cfg.Postgres.Commands
	if !c.Used() {
		return nil
	}
	return &pgctl.Commands{Start: c.Start, Stop: c.Stop, Status: c.Status, Timeout: c.Timeout}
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
		if at, err := pgctl.DataDirOf(file); err != nil || at != cfg.Postgres.DataDir {
			continue
		}
		if err := pgctl.CheckServiceFile(file, cfg.Postgres.DataDir); err != nil {
			return cfg.Problem(start, err.Error())
		}
	}
	return nil
}
