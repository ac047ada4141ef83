//go:build !linux

package procfs

func asOwner(_ int, read func() error) { _ = read() }
