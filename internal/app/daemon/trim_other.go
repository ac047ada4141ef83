//go:build !linux

package daemon

// trimExecutable does nothing on this platform.
func trimExecutable() error { return nil }
