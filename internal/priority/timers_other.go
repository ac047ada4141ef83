//go:build !linux

package priority

import "os/exec"

// RelaxTimers does nothing on this system.
func RelaxTimers() {}

// Start starts a program.
func Start(cmd *exec.Cmd) error { return cmd.Start() }
