package process

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/priority"
	"github.com/pghad/pghad/internal/redact"
	"github.com/pghad/pghad/internal/shellword"
)

// Tool is a program that operates on the data directory while the server is stopped. It is either a
// PostgreSQL binary or a user-supplied command.
type Tool struct {
	Argv  []string
	Stdin string
	// Env holds additional NAME=value variables.
	Env []string
	// Configured is the user's command from which Argv was derived. Errors do not repeat its arguments.
	Configured []string
	// Dir is the working directory. The default is /.
	Dir string
	// Line, if set, is called with each line of output as it arrives.
	Line func(string)
	// Started, if set, is called with the PID.
	Started func(pid int)
	// LeavesProcesses lets a successful tool leave background processes that keep its output open, as
	// archive tools do to prefetch WAL. It cannot be combined with Line.
	LeavesProcesses bool
}

// ToolError is the error for a program that exited unsuccessfully.
type ToolError struct {
	tool   string
	Output string // the end of its standard output and standard error
	err    error
}

func (e *ToolError) Error() string {
	if line := LastLine(e.Output); line != "" {
		return fmt.Sprintf("%s: %s (%v)", e.tool, strings.TrimPrefix(line, e.tool+": "), e.err)
	}
	return fmt.Sprintf("%s: %v", e.tool, e.err)
}

func (e *ToolError) Unwrap() error { return e.err }

// LastLine returns the line of a tool's output that best explains a failure. That is the last line
// that contains "error:", "fatal:" or "panic:", or else the last nonempty line.
func LastLine(output string) string {
	lines := strings.FieldsFunc(output, func(r rune) bool { return r == '\n' || r == '\r' })
	last := ""
	for _, line := range slices.Backward(lines) {
		line = strings.TrimSpace(line)
		lower := strings.ToLower(line)
		if strings.Contains(lower, "error:") || strings.Contains(lower, "fatal:") || strings.Contains(lower, "panic:") {
			return line
		}
		if last == "" {
			last = line
		}
	}
	return last
}

// Programs runs tools that operate on the data directory.
type Programs struct {
	BinDir  string    // directory of the PostgreSQL binaries
	User    host.User // user that the tools run as
	Lock    *os.File  // the controller's lock, which the tools inherit; may be nil
	Effects host.Effects
}

// Run runs the named PostgreSQL binary; see Execute.
func (p Programs) Run(ctx context.Context, stdin, name string, args ...string) (string, error) {
	return p.Execute(ctx, Tool{Argv: append([]string{filepath.Join(p.BinDir, name)}, args...), Stdin: stdin})
}

// Execute runs a tool as the server's user and returns the end of its output. If ctx is done, the
// tool's whole process group is killed before Execute returns.
//
// If this process is killed, the kernel kills the tool, so that its writes cannot race with the
// next controller. Any descendant that survives still holds the lock, which blocks the next
// controller.
func (p Programs) Execute(ctx context.Context, t Tool) (string, error) {
	name := filepath.Base(t.Argv[0])
	defer p.Effects.Begin("run " + name)()
	cmd := exec.Command(t.Argv[0], t.Argv[1:]...) //nolint:gosec // runs a configured binary or command; cancellation kills the whole process group below
	cmd.Env = append(environment(p.User, "LC_ALL=C", "LANGUAGE=C"), t.Env...)
	shellword.HideScript(cmd)
	cmd.Dir = cmp.Or(t.Dir, "/")
	cmd.SysProcAttr = p.User.Attributes()
	if p.Lock != nil {
		cmd.ExtraFiles = []*os.File{p.Lock}
	}
	dieWithParent(cmd.SysProcAttr)
	cmd.WaitDelay = toolPipeDelay
	if t.Stdin != "" {
		cmd.Stdin = strings.NewReader(t.Stdin)
	}
	output := &tail{line: t.Line}
	cmd.Stdout = output
	cmd.Stderr = output
	var spool *os.File
	if t.LeavesProcesses {
		spool = newSpool()
	}
	if spool != nil { // Wait would wait until every process has closed a pipe.
		defer spool.Close() //nolint:errcheck // the file has no name
		cmd.Stdout = spool
		cmd.Stderr = spool
	}
	if err := context.Cause(ctx); err != nil {
		return "", fmt.Errorf("could not run %s: %w", name, err)
	}
	runtime.LockOSThread() // the parent-death signal is tied to the thread that starts the child
	defer runtime.UnlockOSThread()
	if err := priority.Start(cmd); err != nil {
		return "", fmt.Errorf("could not run %s: %w", name, err)
	}
	priority.Reset(cmd.Process.Pid)
	if t.Started != nil {
		t.Started(cmd.Process.Pid)
	}
	stop := context.AfterFunc(ctx, func() { killGroup(cmd.Process.Pid) })
	err := cmd.Wait()
	if !stop() || err != nil {
		killGroup(cmd.Process.Pid) // no descendant may keep writing
	}
	if spool != nil {
		_, _ = io.Copy(output, io.NewSectionReader(spool, 0, math.MaxInt64)) // the output is only for messages
	}
	if errors.Is(err, exec.ErrWaitDelay) {
		err = nil // The tool succeeded, but a descendant or a busy host kept its output open.
	}
	if cause := context.Cause(ctx); cause != nil && err != nil {
		return output.String(), fmt.Errorf("could not run %s: %w", name, cause)
	}
	if err != nil {
		return output.String(), &ToolError{tool: name, Output: redact.Output(output.String(), t.Configured...), err: err}
	}
	return output.String(), nil
}

// newSpool returns an unnamed temporary file for the output of a tool, or nil if there is no room
// for one. A pipe then serves too, although it is slower.
func newSpool() *os.File {
	file, err := os.CreateTemp("", "pghad-output-")
	if err != nil {
		return nil
	}
	_ = os.Remove(file.Name()) // a file that remains does no harm
	return file
}

// inheritedLock is the file descriptor on which a tool inherits the controller's lock.
const inheritedLock = 3

// tail is a writer that retains the end of its input and passes each complete line to a callback.
type tail struct {
	line    func(string)
	kept    bytes.Buffer
	partial bytes.Buffer // the current incomplete line
}

const tailSize = 64 << 10

// Write implements io.Writer.
func (t *tail) Write(data []byte) (int, error) {
	t.kept.Write(data)
	if t.kept.Len() > 2*tailSize {
		t.kept.Next(t.kept.Len() - tailSize)
	}
	if t.line == nil {
		return len(data), nil
	}
	for rest := data; len(rest) > 0; {
		end := bytes.IndexAny(rest, "\r\n")
		if end < 0 {
			t.partial.Write(rest)
			break
		}
		t.partial.Write(rest[:end])
		t.line(t.partial.String())
		t.partial.Reset()
		rest = rest[end+1:]
	}
	return len(data), nil
}

func (t *tail) String() string { return t.kept.String() }

// ServerEnvironment returns the environment for a server process.
func ServerEnvironment(user host.User) []string { return withEnglishMessages(environment(user)) }

// withEnglishMessages adjusts env so that the server logs in English even before it has read
// lc_messages. The other locale categories are unchanged.
func withEnglishMessages(env []string) []string {
	all := ""
	for _, entry := range env {
		if value, ok := strings.CutPrefix(entry, "LC_ALL="); ok {
			all = value
		}
	}
	env = slices.DeleteFunc(slices.Clone(env), func(entry string) bool {
		name, _, _ := strings.Cut(entry, "=")
		if all != "" { // LC_ALL has overridden these variables, and LANG takes its place.
			return isLocaleVariable(name)
		}
		return name == "LANGUAGE" || name == "LC_MESSAGES" || name == "LC_ALL"
	})
	if all != "" {
		env = append(env, "LANG="+all)
	}
	return append(env, "LC_MESSAGES=C")
}

func isLocaleVariable(name string) bool {
	return strings.HasPrefix(name, "LC_") || name == "LANG" || name == "LANGUAGE"
}

// withheld matches the variables of libpq and the server, such as PGHOST and PGDATA, and those of
// pghad. It does not match those of backup tools, such as PGBACKREST_STANZA, or PG_OOM_ADJUST_FILE,
// with which the postmaster resets the OOM score of its children.
var withheld = regexp.MustCompile(`^(PG[^_]*|PGCONNECT_TIMEOUT|PG_COLOR|PG_GRANDPARENT_PID|PGHAD_.*|HOME|USER|LOGNAME|NOTIFY_SOCKET)$`)

// environment returns the environment for a PostgreSQL binary. It is this process's environment
// without the variables that would redirect libpq or the server.
func environment(user host.User, more ...string) []string {
	var env []string
	for _, entry := range os.Environ() {
		name, _, _ := strings.Cut(entry, "=")
		overridden := len(more) > 0 && isLocaleVariable(name)
		if withheld.MatchString(name) || overridden {
			continue
		}
		env = append(env, entry)
	}
	env = append(env, "HOME="+user.Home, "USER="+user.Name, "LOGNAME="+user.Name)
	return append(env, more...)
}

// toolPipeDelay is how long to wait, after a tool has exited, for its leftover descendants to close
// the output pipes.
const toolPipeDelay = 2 * time.Second

// FileCommandTimeout limits an archive or restore command that runs without an operator watching.
const FileCommandTimeout = 5 * time.Minute

// FileCommand returns the arguments that run an archive or restore command for one file.
func FileCommand(command, name, path string) []string {
	return []string{"/bin/sh", "-c", strings.NewReplacer("%%", "%", "%f", name, "%p", path, "%r", strings.Repeat("0", 24)).Replace(command)}
}
