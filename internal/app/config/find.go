package config

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"

	"github.com/pghad/pghad/internal/input"
	"github.com/pghad/pghad/internal/osuser"
)

// DefaultFile is the configuration file on a host that runs a node.
const DefaultFile = "/etc/pghad.yaml"

// FindFile returns the configuration file to read. In order of precedence, that is opts.File, the
// value of PGHAD_CONFIG, or the fallback file if it exists. The fallback file is skipped if flags
// or the environment specify both the cluster and its store, because the file is then not needed
// and may belong to another cluster.
func FindFile(opts Options, fallback string) string {
	variable := func(name string) string {
		for _, entry := range opts.Env {
			if value, is := strings.CutPrefix(entry, name+"="); is {
				return value
			}
		}
		return ""
	}
	named := func(keys ...string) bool {
		return slices.ContainsFunc(keys, func(key string) bool {
			return variable(Key{Name: key}.Env()) != "" || slices.ContainsFunc(opts.Flags, func(f Flag) bool { return f.Key == key })
		})
	}
	given := opts.File
	if given == "" {
		given = variable(FileVariable)
	}
	needsNoFile := named("cluster") && (opts.CustomStore || named("dcs.endpoints", "dcs.type"))
	if given != "" || needsNoFile {
		return given
	}
	if _, err := os.Stat(fallback); err != nil {
		return ""
	}
	return fallback
}

// LoadContext is like Load, but returns when ctx is done. Reading can block indefinitely, for
// example on a named pipe.
func LoadContext(ctx context.Context, opts Options) (*Config, error) {
	var cfg *Config
	var err error
	read := make(chan struct{})
	go func() {
		defer close(read)
		cfg, err = Load(opts)
	}()
	select {
	case <-read:
		return cfg, err
	case <-ctx.Done():
		return nil, fmt.Errorf("could not finish reading %s: %w", opts.File, context.Cause(ctx))
	}
}

// TakeEnvironment returns the environment of this process and then removes the secret variables
// from it, so that child processes do not inherit them.
func TakeEnvironment() []string {
	env := os.Environ()
	for _, name := range SecretVariables() {
		_ = os.Unsetenv(name) // fails only for invalid names
	}
	return env
}

// piped holds the content of the pipes that Peek has consumed, by path.
var piped sync.Map

func readFile(path string) ([]byte, error) {
	cached, _ := piped.Load(path)
	if text, ok := cached.([]byte); ok {
		return text, nil
	}
	return osuser.Access(path, input.ReadFile)
}

// Peek returns the settings without validating them, or nil if ctx is done first. Unlike Load, it
// opens no file that they refer to.
func Peek(ctx context.Context, opts Options) *Config {
	read := make(chan *Config, 1)
	go func() {
		if info, err := os.Stat(opts.File); err == nil && !info.Mode().IsRegular() {
			if text, err := readFile(opts.File); err == nil {
				piped.Store(opts.File, text)
			}
		}
		l := newLoader(opts)
		l.derive()
		read <- l.config
	}()
	select {
	case cfg := <-read:
		return cfg
	case <-ctx.Done():
		return nil
	}
}
