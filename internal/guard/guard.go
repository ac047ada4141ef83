package guard

import (
	"errors"
	"io"
	"time"
)

// Config configures a guard. Zero fields take the documented defaults.
type Config struct {
	// Socket is the absolute path on which the guard listens for agents. Its directory is created
	// if missing, and must be owned by the guard's user and inaccessible to other users. Default:
	// no socket; the guard runs the server given by Start.
	Socket string
	// Start is a server to start immediately. Default: an agent starts the server.
	Start *Start
	// KillAfter is the delay between an immediate shutdown and SIGKILL. It also limits how long
	// processes may outlive the postmaster. Default: 1 s.
	KillAfter time.Duration
	// IdleTimeout is how long a guard without a server waits for an agent before it exits. Default:
	// 10 s.
	IdleTimeout time.Duration
	// Watchdog configures a device that resets the host unless it is fed regularly.
	Watchdog WatchdogConfig
	// Ready, if set, is called once the guard accepts connections.
	Ready func()
	// Log receives the guard's messages, one per line. Default: messages are discarded.
	Log io.Writer
}

// WatchdogConfig configures the watchdog device, which is a second layer of protection for a host
// that freezes entirely. The guard opens the device when the server is declared writable, and
// disarms and closes it when all server processes have exited. In between, the guard feeds the
// device only if the resulting timeout would expire before the deadline plus Margin. The device
// therefore resets the host if the server is still running at that time, even if the host freezes
// immediately after a feed.
type WatchdogConfig struct {
	// Device is the path of the device, for example /dev/watchdog. Its driver must support magic
	// close (nowayout off). Default: none.
	Device string
	// Timeout is the time after which the device resets the host, in whole seconds. It must be well
	// below the shortest deadline, because the guard rejects a deadline that is too close to allow
	// feeding the device even once. Default: 5 s.
	Timeout time.Duration
	// Margin is the maximum time between the deadline and the reset of the host. The guard uses
	// this time to stop the server itself. Default: KillAfter + 1 s.
	Margin time.Duration
}

func (cfg *Config) defaults() {
	for field, value := range map[*time.Duration]time.Duration{
		&cfg.KillAfter:        time.Second,
		&cfg.IdleTimeout:      10 * time.Second,
		&cfg.Watchdog.Timeout: 5 * time.Second,
	} {
		if *field <= 0 {
			*field = value
		}
	}
	if cfg.Watchdog.Margin <= 0 {
		cfg.Watchdog.Margin = cfg.KillAfter + time.Second
	}
	if cfg.Log == nil {
		cfg.Log = io.Discard
	}
}

func (cfg *Config) check() error {
	if cfg.Socket == "" && cfg.Start == nil {
		return errors.New("either a server to start or a socket is required")
	}
	if cfg.Watchdog.Timeout%time.Second != 0 {
		return errors.New("the watchdog timeout must be in whole seconds")
	}
	return nil
}
