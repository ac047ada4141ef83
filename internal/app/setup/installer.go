package setup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/osuser"
	"github.com/pghad/pghad/internal/zones"
)

// StartTimeout is how long to wait for a newly configured node.
const StartTimeout = 2 * time.Minute

// Installer runs the procedures of pghad init, join, bundle, rotate and reset on this host.
type Installer struct {
	task.UI
	Place   Place
	Inspect task.Inspector

	BundleDir string // the directory for new bundles
	SSH       bool   // install the bundles, instead of printing the commands that do so

	// The standard input, standard error and environment of ssh and scp.
	In  io.Reader
	Err io.Writer
	Env []string
}

func (in *Installer) sayLine(line string) { in.Sayf("%s", line) }

// WithExitCode assigns an exit code to an error from this package: a refusal if the state of the host
// or cluster prevents the operation, a failure for a disk error, and otherwise a usage error.
func WithExitCode(err error) error {
	if _, told := errors.AsType[*config.Error](err); told {
		return err
	}
	code := task.ExitUsage
	switch {
	case errors.Is(err, errExists), errors.Is(err, errNotReady), errors.Is(err, errRunning):
		code = task.ExitRefused
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT),
		errors.Is(err, syscall.EIO), errors.Is(err, syscall.EBUSY):
		code = task.ExitFailed
	case errors.Is(err, fs.ErrPermission) && !osuser.Privileged():
		err = fmt.Errorf("%w; run the command as root, for example with sudo", err)
	}
	return task.Exit(code, err)
}

// prepareNode checks that a newly configured node can run. It is called while the node's new files
// can still be removed after a failure. The member argument is true if the node runs an embedded
// etcd member.
func (in *Installer) prepareNode(ctx context.Context, cfg *config.Config, member bool) error {
	if err := checkAPIPort(ctx, cfg); err != nil { // The server of another cluster is not Debian's.
		return err
	}
	change, err := in.Place.disableDefaultServer(ctx, cfg.Postgres.Port)
	if err != nil {
		return task.Refused(err)
	}
	if change != "" {
		in.Sayf("%s", change)
	}
	if err := checkServerPort(ctx, cfg); err != nil {
		return err
	}
	return in.CheckNode(ctx, member)
}

// These checks come before pghad check, whose advice to choose another port init and join cannot
// follow.

func checkAPIPort(ctx context.Context, cfg *config.Config) error {
	host, _ := cfg.Postgres.Reached()
	listen, _ := cfg.API.Addresses(host)
	return checkFixedPort(ctx, listen)
}

func checkServerPort(ctx context.Context, cfg *config.Config) error {
	host, _ := cfg.Postgres.Reached()
	return checkFixedPort(ctx, net.JoinHostPort(host, strconv.Itoa(cfg.Postgres.Port)))
}

// checkFixedPort returns an error if address is in use. It leaves other problems to pghad check.
func checkFixedPort(ctx context.Context, address string) error {
	listener, err := (&net.ListenConfig{}).Listen(ctx, "tcp", address)
	if err == nil {
		return listener.Close()
	}
	if !errors.Is(err, syscall.EADDRINUSE) {
		return nil
	}
	return task.Exit(task.ExitUsage, fmt.Errorf("%s is already in use; "+
		"unless it belongs to another cluster, stop the program that uses it; %s", address, oneClusterPerHost))
}

// occupy keeps other units from starting the data directory of a new node; see Place.occupy.
func (in *Installer) occupy(ctx context.Context, dataDir string, limits Limits) error {
	services, err := in.Place.occupy(ctx, dataDir, limits)
	for _, s := range services {
		in.Sayf("added a drop-in to %s, so that it no longer starts PostgreSQL in %s", s.Unit, dataDir)
	}
	if err != nil {
		return task.Refused(err)
	}
	if !in.Place.Managed(ctx) {
		return nil
	}
	unclear, err := in.Place.UnclearUnits(ctx)
	for _, unit := range unclear {
		in.Sayf("warning: "+UnclearUnitWarning, unit, dataDir)
	}
	return err
}

// CheckNode runs pghad check as the node's user.
func (in *Installer) CheckNode(ctx context.Context, member bool) error {
	program, err := os.Executable()
	if err != nil {
		return fmt.Errorf("could not locate the pghad binary: %w", err)
	}
	check := []string{program, "check", "-c", in.Place.File}
	if member { // embedded etcd is not running yet, so do not wait long for it
		check = slices.Insert(check, 0, "PGHAD_TIMING_REQUEST=300ms")
	}
	var warnings strings.Builder
	err = in.Place.Run(ctx, true, &warnings, "env", check...)
	if err == nil {
		return nil
	}
	in.Sayf("%s%s", warnings.String(), strings.TrimPrefix(err.Error(), "pghad: "))
	code := task.ExitFailed
	if ended, is := errors.AsType[*exec.ExitError](err); is {
		code = ended.ExitCode()
	}
	return task.Exit(code, errors.New("this node failed the preflight check; its new files were removed"))
}

// StartNode starts the node with systemd, or prints the command to start it manually.
func (in *Installer) StartNode(ctx context.Context) error {
	if !in.Place.Managed(ctx) {
		as := ""
		if osuser.Privileged() {
			as = "sudo -u " + in.Place.Owner.Name + " "
		}
		in.Sayf("this node is not managed by systemd; start it with: %spghad run -c %s", as, in.Place.File)
		return nil
	}
	if err := in.Place.Start(ctx); err != nil {
		return err
	}
	in.Sayf("enabled and started pghad.service")
	if in.Place.Run(ctx, false, io.Discard, "systemctl", "is-active", "--quiet", "firewalld.service") == nil {
		in.Sayf("note: firewalld is running; the other nodes must reach the TCP ports 5432, 8008, 2379 and 2380 (see /usr/share/doc/pghad/docs/install.md)")
	}
	return nil
}

// WarnAboutZones warns if a cluster with the given layout would not survive the loss of every zone.
func (in *Installer) WarnAboutZones(cluster Cluster, layout zones.Layout) {
	if problem := cluster.zoneProblem(layout); problem != "" {
		in.Sayf("warning: %s", problem)
	}
}

func (in *Installer) sayConfigured(node, cluster string) {
	in.Sayf("configured node %s of cluster %s in %s; certificates and passwords are in %s", node, cluster, in.Place.File, in.Place.Dir())
}
