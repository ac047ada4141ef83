//go:build !linux

package procfs

import "os"

func readPrivate(pid int, name string) ([]byte, error) { return os.ReadFile(Path(pid, name)) }
