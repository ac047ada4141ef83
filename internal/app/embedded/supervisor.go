package embedded

import (
	"bytes"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/timectx"
)

// HelperArgument is the first argument with which an agent starts its own executable as a helper
// process. The name of the helper follows. Package daemon runs the helpers.
const HelperArgument = "pghad-helper"

const (
	// restartDelay is the delay before an exited member is restarted.
	restartDelay = time.Second
	// diskRestartDelay replaces restartDelay while the disk is full or read-only. The member will
	// probably crash again, which interrupts the requests that it has accepted.
	diskRestartDelay = 5 * time.Second
	// portTimeout is how long to wait for the member of a killed agent to release its ports.
	portTimeout = 5 * time.Second
	// stopTimeout limits the graceful shutdown of a member.
	stopTimeout = 5 * time.Second
	// caCheckInterval is the interval between checks of the CA file.
	caCheckInterval = time.Second
)

// Member supervises the node's embedded etcd process and restarts it whenever it exits.
type Member struct {
	program string
	args    []string
	env     []string
	dataDir string
	caFile  string
	logger  *slog.Logger
	cancel  context.CancelFunc
	done    chan struct{}
}

// Start starts the member as a child process of this executable. It does not wait for the member to
// become ready, because that requires a majority of the members. It returns nil if the store is not
// embedded, and a *config.Error if the configured addresses are not usable on this host.
func Start(ctx context.Context, cfg *config.Config, logger *slog.Logger) (*Member, error) {
	if cfg.DCS.Type != config.StoreEmbedded {
		return nil, nil //nolint:nilnil // a nil *Member is valid
	}
	if err := checkPorts(ctx, cfg); err != nil {
		return nil, err
	}
	return startSupervisor(ctx, cfg, logger, func(context.Context) {})
}

// StartInBackground is like Start for an agent that must not wait for the previous member to release
// its ports. The member starts as soon as they are free.
func StartInBackground(ctx context.Context, cfg *config.Config, logger *slog.Logger) (*Member, error) {
	if cfg.DCS.Type != config.StoreEmbedded {
		return nil, nil //nolint:nilnil // a nil *Member is valid
	}
	return startSupervisor(ctx, cfg, logger, func(ctx context.Context) { awaitPorts(ctx, cfg, logger) })
}

// awaitPorts returns when the member's ports are free or ctx is done. It logs only one failure.
func awaitPorts(ctx context.Context, cfg *config.Config, logger *slog.Logger) {
	err := checkPorts(ctx, cfg)
	if err != nil && ctx.Err() == nil {
		logger.ErrorContext(ctx, "could not start the embedded etcd member; retrying", "error", err)
	}
	for err != nil && timectx.Pause(ctx, restartDelay) == nil {
		err = checkPorts(ctx, cfg)
	}
}

// startSupervisor starts a goroutine that calls prepare, and then runs the member.
func startSupervisor(ctx context.Context, cfg *config.Config, logger *slog.Logger, prepare func(context.Context)) (*Member, error) {
	program, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("could not find the pghad executable: %w", err)
	}
	args := []string{HelperArgument, "member"}
	if cfg.File() != "" { // The process list then shows which node the member belongs to.
		args = append(args, "-c", cfg.File())
	}
	env, err := environment(cfg)
	if err != nil {
		return nil, err
	}
	running, cancel := context.WithCancel(context.WithoutCancel(ctx))
	m := &Member{
		program: program,
		args:    args,
		env:     env,
		dataDir: cfg.DCS.Embedded.DataDir,
		caFile:  cfg.DCS.TLS.CAFile,
		logger:  logger,
		cancel:  cancel,
		done:    make(chan struct{}),
	}
	go func() {
		prepare(running)
		m.supervise(running)
	}()
	return m, nil
}

// checkPorts verifies that the member's ports are free. It waits briefly for a previous member that
// is still exiting.
func checkPorts(ctx context.Context, cfg *config.Config) error {
	c := cfg.DCS.Embedded
	ctx, cancel := context.WithTimeout(ctx, portTimeout)
	defer cancel()
	for _, address := range []struct{ key, url string }{
		{"dcs.embedded.listen", c.Listen},
		{"dcs.embedded.members", c.Members[cfg.Node]},
	} {
		u, err := url.Parse(address.url)
		if err != nil {
			return cfg.Problem(address.key, err.Error()) // already validated
		}
		if err := awaitPort(ctx, u.Host); err != nil {
			sentence := fmt.Sprintf("embedded etcd could not listen on %s (%v); use an address of this host and a free port", u.Host, err)
			if errors.Is(err, syscall.EADDRINUSE) {
				sentence = u.Host + " is already in use; stop the program that uses it, or choose another port"
			}
			return cfg.Problem(address.key, sentence)
		}
	}
	return nil
}

// awaitPort retries while address is in use. It returns nil once the address can be bound.
func awaitPort(ctx context.Context, address string) error {
	ticker := time.NewTicker(50 * time.Millisecond)
	defer ticker.Stop()
	for {
		listener, err := (&net.ListenConfig{}).Listen(context.WithoutCancel(ctx), "tcp", address)
		if err == nil {
			return listener.Close()
		}
		if !errors.Is(err, syscall.EADDRINUSE) {
			return err
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return err
		}
	}
}

// supervise restarts the member process until ctx is canceled.
func (m *Member) supervise(ctx context.Context) {
	defer close(m.done)
	// A member that died together with its agent, as in a power failure, has not crashed. Replacing
	// its intact data would cost the store a voter when hosts are most likely to fail again.
	_ = os.Remove(filepath.Join(m.dataDir, crashFile)) // It rarely exists.
	for {
		reload, err := m.runUntilCAChanges(ctx)
		if ctx.Err() != nil {
			return
		}
		if reload {
			m.logger.InfoContext(ctx, "restarting the embedded etcd member to load the changed CA file", "file", m.caFile)
			continue
		}
		delay := restartDelay
		if disk := checkDisk(m.dataDir); disk != nil {
			delay = diskRestartDelay
			err = fmt.Errorf("%w; %w", err, disk)
		}
		m.logger.ErrorContext(ctx, "embedded etcd member exited; restarting it", "error", err)
		if timectx.Pause(ctx, delay) != nil {
			return
		}
	}
}

// runUntilCAChanges runs the member process, and stops it if the CA file changes. etcd reads its
// certificate for each connection, but reads the CAs only when it starts. A file without
// certificates is ignored, because the member could not start with it.
func (m *Member) runUntilCAChanges(ctx context.Context) (changed bool, err error) {
	var (
		parsed []byte
		pool   *x509.CertPool
	)
	read := func() *x509.CertPool {
		// An unreadable file has no certificates.
		if data, _ := os.ReadFile(m.caFile); !bytes.Equal(data, parsed) {
			parsed = data
			pool, _ = certs.ParsePool(m.caFile, data)
		}
		return pool
	}
	loaded := read()
	ctx, stop := context.WithCancel(ctx)
	var watcher sync.WaitGroup
	watcher.Go(func() {
		for m.caFile != "" && timectx.AwaitTick(ctx, caCheckInterval) == nil {
			if current := read(); current != nil && !current.Equal(loaded) {
				changed = true
				stop()
			}
		}
	})
	err = m.runProcess(ctx)
	stop()
	watcher.Wait()
	return changed, err
}

// runProcess runs the member process until it exits. Canceling ctx stops it.
func (m *Member) runProcess(ctx context.Context) error {
	cmd := exec.CommandContext(ctx, m.program, m.args...) //nolint:gosec // the pghad executable
	cmd.Env = m.env
	cmd.Stdout = os.Stderr
	cmd.Stderr = os.Stderr
	stdin, err := cmd.StdinPipe() // closed when the agent exits
	if err != nil {
		return fmt.Errorf("could not create pipe: %w", err)
	}
	cmd.Cancel = stdin.Close
	cmd.WaitDelay = stopTimeout
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("member process: %w", err)
	}
	return errors.New("member process exited unexpectedly")
}

// Close stops the member and waits for it to exit. It does nothing if m is nil.
func (m *Member) Close() {
	if m == nil {
		return
	}
	m.cancel()
	<-m.done
}
