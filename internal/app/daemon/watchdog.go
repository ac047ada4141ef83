package daemon

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/pghad/pghad/internal/app/config"
)

// watchdogClass is the sysfs directory that describes the watchdog devices.
const watchdogClass = "/sys/class/watchdog"

// watchdogWarnings warns about a watchdog device that cannot be disarmed. Such a device resets the
// host whenever the guard closes it, even in a planned shutdown. The class argument is
// watchdogClass, except in tests.
func watchdogWarnings(cfg *config.Config, class string) []config.Problem {
	if cfg.Guard.Watchdog == "" || guardOf(cfg) == nil {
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
