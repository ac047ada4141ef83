package setup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/osuser"
	"github.com/pghad/pghad/internal/procfs"
	"github.com/pghad/pghad/internal/shellword"
)

// BundlePath returns the path of a node's bundle in a directory.
func BundlePath(dir, node string) string { return filepath.Join(dir, node+".bundle") }

// CheckBundlePaths returns an error if the bundle of any of the nodes already exists.
func CheckBundlePaths(dir string, nodes []Node) error {
	var found []string
	for _, node := range nodes {
		if _, err := osuser.Access(BundlePath(dir, node.Name), os.Lstat); err == nil {
			found = append(found, shellword.Quote(BundlePath(dir, node.Name)))
		}
	}
	if len(found) == 0 {
		return nil
	}
	return WithExitCode(fmt.Errorf("%s %w; nothing was changed; if the earlier bundles are installed or no longer needed, run: rm %s",
		found[0], errExists, strings.Join(found, " ")))
}

// writeBundles writes either all bundles or none, readable by the user who ran sudo. The returned
// function removes them.
func (in *Installer) writeBundles(bundles []Bundle) (undo func(), err error) {
	var written []string
	undo = func() {
		for _, path := range written {
			_ = osuser.AsRoot(func() error { return os.Remove(path) }) // The caller reports the original error.
		}
	}
	for _, bundle := range bundles {
		path := BundlePath(in.BundleDir, bundle.Node)
		data, err := bundle.Encode()
		if err == nil {
			err = WritePrivate(path, data, in.Env)
		}
		if err != nil {
			undo()
			return nil, WithExitCode(err)
		}
		written = append(written, path)
	}
	return undo, nil
}

// Joins lists the bundles that remain to be installed, in order.
type Joins []pendingJoin

type pendingJoin struct{ node, command string }

// String returns the shell commands that install the bundles, one per indented line.
func (j Joins) String() string {
	var text strings.Builder
	for _, join := range j {
		text.WriteString("  " + join.command + "\n")
	}
	return text.String()
}

// joins returns the commands that install the nodes' bundles from the host of the node self, with
// the given options of pghad join.
func (in *Installer) joins(nodes []Node, self string, options ...string) (joins Joins) {
	for _, node := range nodes {
		joins = append(joins, pendingJoin{node.Name, joinCommand(node, BundlePath(in.BundleDir, node.Name), self, options)})
	}
	return joins
}

// RemainingJoins returns the other nodes' bundles that are still in their directory, so that a
// repeated init continues after a failure. The options of pghad join apply to the database servers.
func (in *Installer) RemainingJoins(cluster Cluster, self Node, options ...string) (joins Joins) {
	for _, node := range cluster.others(self) {
		switch _, err := osuser.Access(BundlePath(in.BundleDir, node.Name), os.Lstat); {
		case errors.Is(err, fs.ErrNotExist):
		case cluster.IsWitness(node.Name):
			joins = append(joins, in.joins([]Node{node}, self.Name)...)
		default:
			joins = append(joins, in.joins([]Node{node}, self.Name, options...)...)
		}
	}
	return joins
}

// joinCommand returns the command that installs a bundle, with the given options of pghad
// join. It deletes every copy of the bundle, unless it fails and must be repeated.
func joinCommand(node Node, path, self string, options []string) string {
	var quoted strings.Builder
	for _, option := range options {
		quoted.WriteString(" " + shellword.Quote(option))
	}
	install := func(path string) string {
		return "sudo pghad join " + shellword.Quote(path) + quoted.String() + " && rm " + shellword.Quote(path)
	}
	if node.Name == self {
		return install(path)
	}
	target := node.Address + ":"
	if strings.Contains(node.Address, ":") { // scp treats the text before a colon as the host
		target = shellword.Quote("[" + node.Address + "]:")
	}
	return fmt.Sprintf("scp %s %s && ssh -t %s %s && rm %[1]s", shellword.Quote(path), target, node.Address, shellword.Quote(install(filepath.Base(path))))
}

// hostName matches an address that neither the shell nor ssh can take for anything else.
var hostName = regexp.MustCompile(`^[\w:][\w.:-]*$`)

// checkSSH verifies, before any bundle is written, that InstallBundles can reach the nodes. It does
// nothing without SSH.
func (in *Installer) checkSSH(ctx context.Context, nodes []Node, self string) error {
	if !in.SSH {
		return nil
	}
	dir := in.BundleDir
	if in.Place.File != DefaultFile {
		return task.Usage(fmt.Errorf("--ssh requires the default configuration file, %s", DefaultFile))
	}
	for _, node := range nodes {
		// Names and addresses can come from the store, which every node can write.
		if record.ValidName("node", node.Name) != nil || !hostName.MatchString(node.Address) {
			return task.Usage(fmt.Errorf("invalid name or address of node %q: %q; nothing was changed", node.Name, node.Address))
		}
		// Root installs whatever the file contains when it is copied.
		if osuser.Exposed(BundlePath(dir, node.Name)) {
			return task.Usage(fmt.Errorf("the user %s could replace the bundles in %q; name your home directory with --bundles", in.Place.Owner.Name, dir))
		}
	}
	if err := in.RunAsCaller(ctx, fmt.Sprintf("mkdir -p %s && test -w %[1]s", shellword.Quote(dir)), io.Discard); err != nil {
		return task.Usage(fmt.Errorf("could not write to %q without sudo: %w; name your home directory with --bundles", dir, err))
	}
	for _, node := range nodes {
		if node.Name == self {
			continue
		}
		command := "ssh -n " + node.Address + " pghad version"
		if err := in.RunAsCaller(ctx, command, io.Discard); err != nil {
			return task.Refused(fmt.Errorf("could not run pghad on %s: %w; nothing was changed; make this command work, or omit --ssh: %s", node.Name, err, command))
		}
	}
	return nil
}

// InstallBundles runs the commands in order, and calls verify, unless it is nil, after
// each one. After a failure, it prints the remaining commands.
func (in *Installer) InstallBundles(ctx context.Context, joins Joins, verify func() error) error {
	for i, join := range joins {
		in.Sayf("installing the bundle of %s (%d of %d): %s", join.node, i+1, len(joins), join.command)
		remaining := joins[i:]
		err := in.RunAsCaller(ctx, join.command, in.Err)
		if err != nil {
			err = fmt.Errorf("could not install the bundle of %s: %w", join.node, err)
		} else if verify != nil {
			remaining = remaining[1:]
			err = verify()
		}
		if err != nil && len(remaining) > 0 {
			err = errors.Join(err, in.Print("After you have corrected the problem, run the remaining commands one at a time:\n"+remaining.String()))
		}
		if err != nil {
			return task.Failed(err)
		}
	}
	return nil
}

// RunAsCaller runs a shell command as the user who ran sudo, or else as the one who started pghad.
// The command can prompt at the terminal.
func (in *Installer) RunAsCaller(ctx context.Context, command string, out io.Writer) error {
	return osuser.AsRoot(func() error {
		cmd := exec.CommandContext(ctx, "/bin/sh", "-c", command) //nolint:gosec // see checkSSH
		cmd.Stdin = in.In
		cmd.Stdout = out
		cmd.Stderr = in.Err
		cmd.Env = config.WithoutSecrets(in.Env)
		if name := task.Getenv(in.Env, "SUDO_USER"); name != "" && os.Geteuid() == 0 {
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
