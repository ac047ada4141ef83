//go:build !linux

package pgdirs

// removeSegment does nothing on this platform.
func removeSegment(int) error { return nil }
