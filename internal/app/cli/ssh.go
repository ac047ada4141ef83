package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/osuser"
	"github.com/pghad/pghad/internal/procfs"
	"github.com/pghad/pghad/internal/shellword"
	"github.com/pghad/pghad/internal/timectx"
)

func addSSHFlag(cmd *cobra.Command, value *bool) {
	cmd.Flags().BoolVar(value, "ssh", false, "also install each bundle, with ssh and as the user who ran sudo")
}

// hostName matches an address that neither the shell nor ssh can take for anything else.
var hostName = regexp.MustCompile(`^[\w:][\w.:-]*$`)

// checkSSH verifies, before any bundle is written to dir, that installBundles can reach the nodes.
func (a *app) checkSSH(ctx context.Context, place setup.Place, dir string, nodes []setup.Node, self string) error {
	if place.File != setup.DefaultFile {
		return &usageError{fmt.Errorf("--ssh requires the default configuration file, %s", setup.DefaultFile)}
	}
	for _, node := range nodes {
		// Names and addresses can come from the store, which every node can write.
		if record.ValidName("node", node.Name) != nil || !hostName.MatchString(node.Address) {
			return &usageError{fmt.Errorf("invalid name or address of node %q: %q; nothing was changed", node.Name, node.Address)}
		}
		// Root installs whatever the file contains when it is copied.
		if osuser.Exposed(bundlePath(dir, node.Name)) {
			return &usageError{fmt.Errorf("the user %s could replace the bundles in %q; name your home directory with --bundles", place.Owner.Name, dir)}
		}
	}
	if err := a.runAsCaller(ctx, fmt.Sprintf("mkdir -p %s && test -w %[1]s", shellword.Quote(dir)), io.Discard); err != nil {
		return &usageError{fmt.Errorf("could not write to %q without sudo: %w; name your home directory with --bundles", dir, err)}
	}
	for _, node := range nodes {
		if node.Name == self {
			continue
		}
		command := "ssh -n " + node.Address + " pghad version"
		if err := a.runAsCaller(ctx, command, io.Discard); err != nil {
			return &outcomeError{code: ExitRefused, err: fmt.Errorf("could not run pghad on %s: %w; nothing was changed; make this command work, or omit --ssh: %s", node.Name, err, command)}
		}
	}
	return nil
}

// installBundles runs the results of joinCommands in order, and calls verify, unless it is nil, after
// each one. After a failure, it prints the remaining commands.
func (a *app) installBundles(ctx context.Context, nodes []setup.Node, commands []string, verify func() error) error {
	for i, node := range nodes {
		a.sayf("installing the bundle of %s (%d of %d): %s", node.Name, i+1, len(nodes), commands[i])
		remaining := commands[i:]
		err := a.runAsCaller(ctx, commands[i], a.Err)
		if err != nil {
			err = fmt.Errorf("could not install the bundle of %s: %w", node.Name, err)
		} else if verify != nil {
			remaining = remaining[1:]
			err = verify()
		}
		if err != nil && len(remaining) > 0 {
			err = errors.Join(err, a.print("After you have corrected the problem, run the remaining commands one at a time:\n"+indented(remaining)))
		}
		if err != nil {
			return &outcomeError{code: ExitFailed, err: err}
		}
	}
	return nil
}

// runAsCaller runs a shell command as the user who ran sudo, or else as the one who started pghad.
// The command can prompt at the terminal.
func (a *app) runAsCaller(ctx context.Context, command string, out io.Writer) error {
	return osuser.AsRoot(func() error {
		cmd := exec.CommandContext(ctx, "/bin/sh", "-c", command) //nolint:gosec // see checkSSH
		cmd.Stdin = a.In
		cmd.Stdout = out
		cmd.Stderr = a.Err
		cmd.Env = config.WithoutSecrets(a.Env)
		if name := a.env("SUDO_USER"); name != "" && os.Geteuid() == 0 {
			user, err := osuser.Lookup(name)
			if err != nil {
				return fmt.Errorf("could not look up the user who ran sudo: %w", err)
			}
			cmd.SysProcAttr = &syscall.SysProcAttr{Credential: user.Credential()}
			cmd.Env = slices.Concat(sshAgent(), cmd.Env, []string{"HOME=" + user.Home, "USER=" + name, "LOGNAME=" + name})
		}
		return cmd.Run()
	})
}

// sshAgent returns the variable that locates the caller's SSH agent. sudo does not pass it on, but
// has it in its own environment.
func sshAgent() []string {
	env, _ := os.ReadFile(procfs.Path(os.Getppid(), "environ")) // ssh can still use key files or prompt.
	return slices.DeleteFunc(strings.Split(string(env), "\x00"), func(entry string) bool { return !strings.HasPrefix(entry, "SSH_AUTH_SOCK=") })
}

// awaitNodes waits until the cluster has a working leader, and all its nodes and store members are up.
func (a *app) awaitNodes(ctx context.Context, place setup.Place, nodes []setup.Node) error {
	reported := ""
	for deadline := time.Now().Add(defaultStartTimeout); ; {
		err := a.checkNodes(ctx, place, nodes)
		switch {
		case err == nil:
			return nil
		case time.Now().After(deadline):
			return fmt.Errorf("the cluster is not healthy after %s: %w", defaultStartTimeout, err)
		case timectx.Pause(ctx, time.Second) != nil:
			return stopReason(ctx)
		case err.Error() != reported:
			reported = err.Error()
			a.sayf("waiting for a healthy cluster: %s", reported)
		}
	}
}

// checkNodes opens the store each time, because a bundle may have replaced the credentials.
func (a *app) checkNodes(ctx context.Context, place setup.Place, nodes []setup.Node) error {
	c, err := a.open(ctx, clientFlags{file: place.File, output: "table"})
	if err != nil {
		return err
	}
	defer c.close()
	records, err := c.records(ctx)
	if err != nil {
		return err
	}
	for _, node := range nodes {
		if _, present := records.Member(node.Name); !present {
			return fmt.Errorf("pghad is not running on %s", node.Name)
		}
	}
	return clusterview.Outage(ctx, c.cfg, c.store, records)
}
