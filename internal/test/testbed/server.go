package testbed

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"sync"
	"syscall"
	"time"
)

// serverTimeout limits the time to start or stop a server.
const serverTimeout = 3 * time.Minute

// ServerConfig configures a Server.
type ServerConfig struct {
	Name string // used in messages
	Log  string // log file
	Data string // data directory, for CopyData and ReplaceData
	Host *Host  // nil means loopback
	// Command returns the command to run for each start.
	Command func() (*exec.Cmd, error)
	// Serves checks once whether the server is ready.
	Serves func(ctx context.Context) error
	// Leads reports whether the server is the leader of its cluster. It is nil for a standalone
	// server.
	Leads func(ctx context.Context) (bool, error)
}

// Server manages an arbitrary server process. Its address and data survive Stop, Kill and Restart.
// A Server is safe for concurrent use.
type Server struct {
	cfg ServerConfig

	mu      sync.Mutex // guards process, and is held while starting and stopping
	process *process
}

// NewServer prepares a server without starting it.
func NewServer(cfg ServerConfig) *Server { return &Server{cfg: cfg} }

// Start starts the server and waits until it is ready. It does nothing if the server is already
// running.
func (s *Server) Start(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.process != nil {
		return nil
	}
	log, err := os.OpenFile(s.cfg.Log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("open the log of %s: %w", s.cfg.Name, err)
	}
	defer func() { _ = log.Close() }() // the child has its own descriptor
	cmd, err := s.cfg.Command()
	if err != nil {
		return fmt.Errorf("start %s: %w", s.cfg.Name, err)
	}
	cmd.Stdout, cmd.Stderr = log, log
	p, err := launchOn(s.cfg.Host, cmd, syscall.SIGKILL)
	if err != nil {
		return err
	}
	if err := s.awaitServing(ctx, p); err != nil {
		return errors.Join(err, p.kill())
	}
	s.process = p
	return nil
}

// Stop shuts the server down gracefully. It does nothing if the server is not running.
func (s *Server) Stop() error {
	return s.end(func(p *process) error {
		ctx, cancel := context.WithTimeout(context.Background(), serverTimeout)
		defer cancel()
		return p.stop(ctx)
	})
}

// Kill kills the server with SIGKILL. It does nothing if the server is not running.
func (s *Server) Kill() error { return s.end((*process).kill) }

// Restart stops the server and starts it with the same address and data.
func (s *Server) Restart(ctx context.Context) error {
	if err := s.Stop(); err != nil {
		return err
	}
	return s.Start(ctx)
}

// Pause suspends the server with its connections open, like a frozen host. It returns when every
// thread has stopped.
func (s *Server) Pause() error { return s.running((*process).pause) }

// Resume resumes the server after Pause.
func (s *Server) Resume() error {
	return s.running(func(p *process) error { return p.signal(syscall.SIGCONT) })
}

// AwaitServing waits until a running server is ready, for example after Resume.
func (s *Server) AwaitServing(ctx context.Context) error {
	var running *process
	if err := s.running(func(p *process) error { running = p; return nil }); err != nil {
		return err
	}
	return s.awaitServing(ctx, running)
}

// LogFile returns the path of the server's log.
func (s *Server) LogFile() string { return s.cfg.Log }

// LogTail returns the last lines of the server's log.
func (s *Server) LogTail() string { return Tail(s.cfg.Log) }

// Leads reports whether the server is the leader of its cluster. A standalone server always is.
func (s *Server) Leads(ctx context.Context) (bool, error) {
	if s.cfg.Leads == nil {
		return true, nil
	}
	return s.cfg.Leads(ctx)
}

// CopyData copies the data of a stopped server, including its sessions, to a directory that must
// not exist.
func (s *Server) CopyData(to string) error {
	return s.stopped(func() error { return os.CopyFS(to, os.DirFS(s.cfg.Data)) })
}

// ReplaceData replaces the data of a stopped server with a copy made by CopyData. If from is empty,
// it only deletes the data.
func (s *Server) ReplaceData(from string) error {
	return s.stopped(func() error {
		err := os.RemoveAll(s.cfg.Data)
		if err == nil && from != "" {
			err = os.CopyFS(s.cfg.Data, os.DirFS(from))
		}
		return err
	})
}

// server allows Server and the types that embed it to be members of a group.
func (s *Server) server() *Server { return s }

// stopped calls the given function with the lock held. It fails if the server is running.
func (s *Server) stopped(do func() error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.process != nil {
		return fmt.Errorf("%s is running; stop it first", s.cfg.Name)
	}
	if err := do(); err != nil {
		return fmt.Errorf("data of %s: %w", s.cfg.Name, err)
	}
	return nil
}

// running calls the given function with the lock held. It fails if the server is not running.
func (s *Server) running(do func(*process) error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.process == nil {
		return fmt.Errorf("%s is not running; start it first", s.cfg.Name)
	}
	return do(s.process)
}

func (s *Server) end(how func(*process) error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.process == nil {
		return nil
	}
	// Resume first, because a suspended server would not handle SIGTERM.
	err := errors.Join(s.process.signal(syscall.SIGCONT), how(s.process))
	s.process = nil
	return err
}

// awaitServing waits until the server is ready. It fails early if the process exits.
func (s *Server) awaitServing(ctx context.Context, p *process) error {
	ctx, cancel := context.WithTimeout(ctx, serverTimeout)
	defer cancel()
	err := Until(ctx, 20*time.Millisecond, s.cfg.Name+" to be ready", func(ctx context.Context) error {
		select {
		case <-p.done:
			return FinalError{fmt.Errorf("%s exited during startup: %w", s.cfg.Name, p.err)}
		default:
		}
		ctx, cancel := context.WithTimeout(ctx, 3*time.Second) // a starting server may never answer this request
		defer cancel()
		return s.cfg.Serves(ctx)
	})
	if err != nil {
		return fmt.Errorf("%w; end of log:\n%s", err, s.LogTail())
	}
	return nil
}

// group is a set of servers that are operated on concurrently.
type group[S interface{ server() *Server }] struct{ members []S }

// Members returns the servers.
func (g group[S]) Members() []S { return g.members }

// Start starts all stopped members and waits until they are ready.
func (g group[S]) Start(ctx context.Context) error {
	return g.Each(func(s *Server) error { return s.Start(ctx) })
}

// Stop shuts down all members gracefully.
func (g group[S]) Stop() error { return g.Each((*Server).Stop) }

// Kill kills all members, including suspended ones.
func (g group[S]) Kill() error { return g.Each((*Server).Kill) }

// Pause suspends all running members with their connections open.
func (g group[S]) Pause() error { return g.Each((*Server).Pause) }

// Resume resumes all members after Pause.
func (g group[S]) Resume() error { return g.Each((*Server).Resume) }

// AwaitServing waits until all members are ready. They must be running.
func (g group[S]) AwaitServing(ctx context.Context) error {
	return g.Each(func(s *Server) error { return s.AwaitServing(ctx) })
}

// Each calls the given function for all members concurrently and joins the errors.
func (g group[S]) Each(do func(*Server) error) error {
	var wg sync.WaitGroup
	errs := make([]error, len(g.members))
	for i, s := range g.members {
		wg.Go(func() { errs[i] = do(s.server()) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

// Leader waits until exactly one member reports that it is the leader. It returns that member and
// the others.
func (g group[S]) Leader(ctx context.Context) (leader S, others []S, err error) {
	err = Until(ctx, 20*time.Millisecond, "the store to elect a leader", func(ctx context.Context) error {
		others = nil
		for _, s := range g.members {
			asked, cancel := context.WithTimeout(ctx, time.Second) // a suspended member does not respond
			leads, err := s.server().Leads(asked)
			cancel()
			if err == nil && leads {
				leader = s
			} else {
				others = append(others, s)
			}
		}
		// The members are queried in turn, so two of them can claim leadership around an election.
		if leaders := len(g.members) - len(others); leaders != 1 {
			return fmt.Errorf("%d members report that they are the leader", leaders)
		}
		return nil
	})
	return leader, others, err
}

// startFor starts prepared servers for a test and kills them at cleanup. It fails the test if err,
// the result of preparing them, is not nil.
func startFor(tb TB, what string, servers interface {
	Start(ctx context.Context) error
	Kill() error
}, err error,
) {
	tb.Helper()
	if err != nil {
		tb.Fatalf("prepare %s: %v", what, err)
	}
	tb.Cleanup(func() {
		if err := servers.Kill(); err != nil {
			tb.Errorf("stop %s: %v", what, err)
		}
	})
	if err := servers.Start(tb.Context()); err != nil {
		tb.Fatalf("start %s: %v", what, err)
	}
}
