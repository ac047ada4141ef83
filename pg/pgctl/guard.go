package pgctl

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"time"

	"github.com/pghad/pghad/internal/guard/guardcmd"
	"github.com/pghad/pghad/internal/postgres/process"
)

const guardName = process.GuardName

// init runs the guard instead of the normal program if this process was started under the name
// pghad-guard. Because this happens before main runs, every program that links this package,
// including a test binary, can start itself as the guard.
func init() { //nolint:gochecknoinits // a program that had to call a function could forget to
	if len(os.Args) == 0 || filepath.Base(os.Args[0]) != guardName {
		return
	}
	// The kernel names the process after the executed file, which is "exe" for process.Self.
	_ = os.WriteFile("/proc/self/comm", []byte(guardName), 0) // the name is only informational
	guardcmd.Main()
}

// Guard configures pghad-guard, which runs as the server's parent and enforces the deadline from
// Controller.SetDeadline. With Config.Commands, it watches the service's server instead, and stops it
// with the stop command. The guard runs as long as the server does, even without a controller. It is
// available only on Linux.
type Guard struct {
	// Program is the path of pghad-guard. Default: the one in the directory of this executable, or
	// in PATH. If there is none, this executable is started again as the guard. Its main function
	// does not run, but package initializers may, with an empty environment.
	Program string
	// Watchdog is a watchdog device, such as /dev/watchdog, that resets the host if it hangs while
	// the server is writable. Default: none.
	Watchdog string
	// WatchdogTimeout is the device's timeout, in whole seconds. It must be well below the shortest
	// time that normally remains until the deadline from SetDeadline. Default: 5 s.
	WatchdogTimeout time.Duration
}

// completeGuard locates the guard binary and validates the guard's settings.
func (cfg *Config) completeGuard() error {
	explicit := cfg.Guard
	cfg.Guard = nil
	if cfg.NoGuard {
		return nil
	}
	if err := cfg.guardObstacle(); err != nil {
		if explicit != nil {
			return err
		}
		cfg.unguarded = err // An existing server still has to run; see requireProtections.
		return nil
	}
	found := *cmp.Or(explicit, &Guard{})
	if found.Program == "" {
		found.Program = cmp.Or(process.FindGuard(), process.Self)
	}
	info, err := os.Stat(found.Program)
	switch {
	case err != nil:
		return fmt.Errorf("invalid Config.Guard.Program: %w; set it to the path of %s", err, guardName)
	case !filepath.IsAbs(found.Program) || info.IsDir() || info.Mode()&0o111 == 0:
		return fmt.Errorf("invalid Config.Guard.Program %q: must be the absolute path of the %s executable", found.Program, guardName)
	case found.WatchdogTimeout%time.Second != 0 || found.WatchdogTimeout < 0:
		return fmt.Errorf("invalid Config.Guard.WatchdogTimeout %s: must be a whole number of seconds", found.WatchdogTimeout)
	}
	cfg.Guard = &found
	return nil
}

// guardObstacle returns the reason why no guard can run, or nil.
func (cfg *Config) guardObstacle() error {
	if runtime.GOOS != "linux" {
		return fmt.Errorf("the guard requires Linux: %w", errors.ErrUnsupported)
	}
	if path := process.GuardSocket(cfg.StateDir); len(path) > maxSocketPath {
		return fmt.Errorf("guard socket path %s is too long (%d bytes, maximum %d); set Config.StateDir to a shorter path", path, len(path), maxSocketPath)
	}
	return nil
}
