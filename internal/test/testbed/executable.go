package testbed

import (
	"os"
	"syscall"
)

// WriteExecutable writes a program that a test will run. It keeps other goroutines from forking
// meanwhile, because the program cannot be executed ("text file busy") while a child process still
// has the inherited file open for writing.
func WriteExecutable(path string, content []byte) error {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	return os.WriteFile(path, content, 0o755) //nolint:gosec // the PostgreSQL user must be able to run it
}
