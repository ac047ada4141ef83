package pgctl

import (
	"fmt"
	"time"
)

// Commands are user-supplied commands that start and stop the server, for example through a systemd
// unit. Each is a program and its arguments, and runs as this process's user.
//
// The service must start the server on Config.DataDir as Config.User, using either the
// postgresql.conf in that directory or a file that includes it on its last line. It must name the
// directory itself, with -D, PGDATA or a data_directory in that other file. The service must
// never start the server on its own, neither at boot nor after an exit (Restart=no). An immediate
// shutdown signals the processes directly and runs no command. The guard runs Stop if the deadline of a
// writable server passes.
//
// The server must run in the PID namespace of this process, because fencing inspects and signals its
// processes. A server in a container therefore needs the agent in the same container, or a shared
// namespace. Otherwise a start fails with pg.ErrUnsupported as soon as the server appears, and is
// undone.
type Commands struct {
	// Start starts the server. It may or may not wait for the server to be ready.
	Start []string
	// Stop requests a fast shutdown. It may or may not wait for the server to exit.
	Stop []string
	// Status exits with status 0 while the server is starting or running. Default: only the
	// processes are checked.
	Status []string
	// Timeout limits each command, and the wait for the postmaster to appear. Default: 1 min.
	Timeout time.Duration
}

func (cfg *Config) checkCommands() error {
	if cfg.Commands == nil {
		return nil
	}
	for _, command := range []struct {
		name string
		args []string
	}{{"Start", cfg.Commands.Start}, {"Stop", cfg.Commands.Stop}} {
		if len(command.args) == 0 || command.args[0] == "" {
			return fmt.Errorf("the %s command in Config.Commands is empty; set it to a program and its arguments", command.name)
		}
	}
	return nil
}
