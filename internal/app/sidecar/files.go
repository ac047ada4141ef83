package sidecar

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/watch"
)

// reloadingTLS returns a watch.Config.TLS that calls load for every connection. While the files are
// invalid, for example during a copy, it keeps the last valid configuration.
func reloadingTLS(ctx context.Context, load func() (*tls.Config, error), logger *slog.Logger) (func() *tls.Config, error) {
	current, err := load()
	if err != nil {
		return nil, err
	}
	var mu sync.Mutex // guards current and failing
	failing := false
	return func() *tls.Config {
		mu.Lock()
		defer mu.Unlock()
		next, err := load()
		if err == nil {
			current = next
		} else if !failing {
			logger.WarnContext(ctx, "could not reload the TLS files; using their previous contents", "error", err)
		}
		failing = err != nil
		return current
	}, nil
}

// defaultStateDir returns the directory from systemd's StateDirectory=, or else the one that the XDG
// specification assigns to the user. It returns "" if there is neither.
func defaultStateDir() string {
	if dirs := filepath.SplitList(os.Getenv("STATE_DIRECTORY")); len(dirs) > 0 {
		return dirs[0]
	}
	if dir := os.Getenv("XDG_STATE_HOME"); dir != "" {
		return filepath.Join(dir, "pghad")
	}
	if home, err := os.UserHomeDir(); err == nil {
		return filepath.Join(home, ".local", "state", "pghad")
	}
	return ""
}

// memoryFile stores a watcher's memory. The commands also work without it, so it only logs errors.
type memoryFile struct {
	path    string // "" if there is no state directory
	logger  *slog.Logger
	failing bool
}

// newMemoryFile names the file after the agents, so that a command that is pointed at another cluster
// does not return to the former one.
func newMemoryFile(dir string, agents []string, logger *slog.Logger) *memoryFile {
	f := &memoryFile{logger: logger}
	if dir != "" {
		sum := sha256.Sum256([]byte(strings.Join(slices.Sorted(slices.Values(agents)), ",")))
		f.path = filepath.Join(dir, fmt.Sprintf("cluster-%x.json", sum[:6]))
	}
	return f
}

func (f *memoryFile) load(ctx context.Context) watch.Memory {
	var memory watch.Memory
	content, err := os.ReadFile(f.path)
	if err == nil {
		err = json.Unmarshal(content, &memory)
	}
	if err != nil {
		if !errors.Is(err, fs.ErrNotExist) {
			f.logger.WarnContext(ctx, "could not read the state file; ignoring it", "file", f.path, "error", err)
		}
		return watch.Memory{}
	}
	// If the file cannot be written, the last process may have seen this primary being replaced.
	if f.write(memory) != nil {
		memory.Primary.State = watch.Closed
	}
	return memory
}

func (f *memoryFile) save(ctx context.Context, memory watch.Memory) {
	err := f.write(memory)
	if err != nil {
		// The outdated file could send clients to a former primary. A full disk still allows its removal.
		_ = os.Remove(f.path)
	}
	if err != nil && !f.failing {
		f.logger.WarnContext(ctx, "could not save the agents and the primary", "error", err,
			"hint", "a restart will need a running node in --agents; keep that list current, or make --state-dir writable")
	}
	f.failing = err != nil
}

func (f *memoryFile) write(memory watch.Memory) error {
	if f.path == "" {
		return errors.New("neither --state-dir nor $HOME is set")
	}
	content, err := json.Marshal(memory)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(f.path), 0o700); err != nil {
		return err
	}
	return durable.WriteFile(f.path, content)
}
