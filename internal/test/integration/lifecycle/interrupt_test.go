package lifecycle_test

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/pghad/pghad/internal/procfs"
	"github.com/pghad/pghad/internal/timectx"
)

// interruption is a way in which a command is interrupted.
type interruption string

const (
	ctrlC     interruption = "Ctrl-C"
	hangup    interruption = "a lost terminal"
	kill      interruption = "SIGKILL"
	powerLoss interruption = "a power loss" // The page cache survives, unlike on a real host.
)

var allInterruptions = []interruption{ctrlC, hangup, hangup, kill, kill, powerLoss, powerLoss}

// The approximate number of lines that the commands print. Each line starts a step.
const (
	checkLines   = 5
	upgradeLines = 32
	restoreLines = 8
	undoLines    = 4
)

// interrupted is a command that was interrupted and may still be running.
type interrupted struct {
	how     interruption
	node    *node
	command []string
	cmd     *exec.Cmd
	output  *os.File // closed after a hangup
	lines   *bufio.Scanner
	// cleanedByAgent is true if the work can outlive the command. verifyUnits then finds leftovers.
	cleanedByAgent bool
}

// interrupt starts a command and interrupts it shortly after a random one of its first lines of
// output. After a power loss, the host stays off.
func (c *cluster) interrupt(n *node, lines int, choices []interruption, command []string) *interrupted {
	run := &interrupted{how: choices[c.random.IntN(len(choices))], node: n, command: command, cmd: n.command(c.t.Context(), command...)}
	// Some steps take milliseconds and others seconds, so the delay is spread over three orders of magnitude.
	line, delay := 1+c.random.IntN(lines), time.Duration(c.random.Float64()*float64(time.Millisecond<<c.random.IntN(11)))
	c.notef("%s# %s (%s %s after line %d)", n.name, strings.Join(command, " "), run.how, delay, line)
	c.t.Logf("seed %d: %s after line %d of %s", c.seed, run.how, line, command[slices.Index(command, "pghad"):])
	c.rebootDue = true
	reader, writer, err := os.Pipe()
	c.check(err)
	c.t.Cleanup(func() { _ = reader.Close() })
	run.output, run.lines = reader, bufio.NewScanner(reader)
	run.cmd.Stdout, run.cmd.Stderr, run.cmd.SysProcAttr = writer, writer, &syscall.SysProcAttr{Setpgid: true}
	c.check(errors.Join(run.cmd.Start(), writer.Close(), reader.SetReadDeadline(time.Now().Add(waitTimeout))))
	for ; line > 0 && run.lines.Scan(); line-- {
		c.notef("%s", run.lines.Text())
	}
	_ = timectx.Pause(c.t.Context(), delay) // await reports a canceled context
	switch run.how {
	case ctrlC:
		run.signalGroup(syscall.SIGINT)
	case hangup:
		c.check(reader.Close())
		run.signalGroup(syscall.SIGHUP)
	case kill:
		run.signalGroup(syscall.SIGKILL)
		_ = run.cmd.Wait() // the caller may start the agent at once
	case powerLoss:
		c.cutPower(n)
	}
	return run
}

// signalGroup signals the process group of the command, as a terminal does. It spares nsenter, which
// leads the group and reports the exit status.
func (r *interrupted) signalGroup(signal syscall.Signal) {
	for _, p := range procfs.All() {
		if group, err := syscall.Getpgid(p.PID); err == nil && group == r.cmd.Process.Pid && p.PID != group {
			_ = syscall.Kill(p.PID, signal) // it may have exited
		}
	}
}

// await waits until an interrupted command has exited, and reports whether it has succeeded. A command
// that had the chance must have cleaned up.
func (c *cluster) await(run *interrupted) (succeeded bool) {
	_ = run.cmd.Wait()                                                   // see ProcessState
	if run.output.SetReadDeadline(time.Now().Add(pollInterval)) == nil { // A server may have inherited the pipe.
		for run.lines.Scan() {
			c.notef("%s", run.lines.Text())
		}
	}
	c.notef("result: %s", run.cmd.ProcessState)
	if !run.cleanedByAgent && (run.how == ctrlC || run.how == hangup) {
		c.check(c.findOrphans(run.node))
	}
	return run.cmd.ProcessState.Success()
}

// findOrphans returns an error if a tool or a server of an upgrade or restore is running on a host.
func (c *cluster) findOrphans(n *node) error {
	found, _, err := c.output(n, "sh", "-c", `for p in /proc/[0-9]*; do tr '\0' ' ' <$p/cmdline; echo; done 2>/dev/null |
		grep -E 'pghad-[u]pgrade-|[.]made|pgbackrest.* [r]estore' || true`)
	if found != "" {
		return fmt.Errorf("processes were left on %s: %s", n.name, found)
	}
	return err
}

// repeat follows the manual after an interrupted restore or undo: unless the command has succeeded,
// the operator runs it again. A lost terminal is no reason for the command to fail.
func (c *cluster) repeat(run *interrupted) {
	succeeded := c.await(run)
	switch {
	case run.how == hangup && !succeeded:
		c.check(errors.New("the command did not survive its terminal"))
	case run.how == powerLoss:
		c.boot(run.node)
		c.stop(run.node)
	}
	if !succeeded {
		c.must(run.node, run.command...)
	}
}

// complete runs a restore or undo to its end. Half of the time, the first attempt is interrupted.
func (c *cluster) complete(n *node, lines int, command []string) {
	if c.random.IntN(2) == 0 {
		c.must(n, command...)
	} else {
		c.repeat(c.interrupt(n, lines, allInterruptions, command))
	}
}

// hasPendingReplacement reports whether an upgrade or restore has started on the node, and has
// neither taken effect nor been rolled back.
func (n *node) hasPendingReplacement() bool {
	_, err := os.Stat(n.path(dataDir + ".pghad/succession.json"))
	return err == nil
}

// interruptCommand interrupts a command that works on the running cluster. The cluster must become
// healthy without further action.
func (c *cluster) interruptCommand() {
	command, target := "pghad restart --yes", (*node)(nil)
	if c.random.IntN(2) == 0 {
		target = c.pickServer(c.primary())
		command = "pghad " + c.switchoverCommand(target)
	}
	run := c.interrupt(c.pick(), 3, allInterruptions, strings.Fields(command))
	succeeded := c.await(run)
	if run.how == powerLoss {
		c.boot(run.node)
	} else if succeeded && target != nil {
		c.check(c.expect(target, "SELECT pg_is_in_recovery()", "f"))
	}
}

// rebootAll restarts all hosts at the same time, with or without a shutdown. An order that an
// interrupted command has left behind would take effect now.
func (c *cluster) rebootAll() {
	c.rebootDue = false
	if c.random.IntN(2) == 0 {
		c.reboot(c.nodes...)
		return
	}
	for _, n := range c.nodes {
		c.cutPower(n)
	}
	c.boot(c.nodes...)
}

// cutPower kills all processes of a host, which keeps its disk.
func (c *cluster) cutPower(n *node) {
	c.notef("the host of %s loses power", n.name)
	m, _ := n.machine.(*container) // only containers can boot again
	c.check(m.cutPower(c.t.Context()))
}

// boot starts hosts that are off. Their agents start at boot.
func (c *cluster) boot(nodes ...*node) {
	errs := make([]error, len(nodes))
	var hosts sync.WaitGroup
	for i, n := range nodes {
		c.notef("the host of %s boots", n.name)
		m, _ := n.machine.(*container) // only containers can boot again
		hosts.Go(func() { errs[i] = m.boot(c.t.Context()) })
	}
	hosts.Wait()
	c.check(errors.Join(errs...))
}
