package pgctl

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"runtime/debug"

	"github.com/pghad/pghad/internal/postgres/module"
	"github.com/pghad/pghad/internal/shellword"
	"github.com/pghad/pghad/pg"
)

// This file refuses to create a cluster without the protections that are on by default. An existing
// server always starts, because an upgrade of this package must not stop a cluster.

const modulePath = "github.com/pghad/pghad"

// unprotectedError is the kind of these refusals. It matches pg.ErrUnsupported, whose text would mislead.
type unprotectedError struct{}

func (unprotectedError) Error() string { return "a required protection is missing" }
func (unprotectedError) Unwrap() error { return pg.ErrUnsupported }

// requireProtections returns an error if a server would run without the guard or the module, and the
// configuration does not opt out. The module can be loaded on trial only if hasData is true.
func (p *server) requireProtections(ctx context.Context, hasData bool) error {
	if reason := p.cfg.unguarded; reason != nil {
		return &pg.FaultError{
			Kind: unprotectedError{}, Err: reason,
			Remedy: "to accept that the primary keeps running if its agent dies, set guard.use: never (in Go, NoGuard)",
		}
	}
	if !p.wantsModule.Load() {
		return nil
	}
	err := p.checkModuleExists(ctx)
	if err == nil && hasData {
		err = withTempDir("test the module", func(dir string) error {
			_, err := p.findModule(ctx, filepath.Join(dir, "data"))
			return err
		})
	}
	if err != nil {
		return p.moduleFault(ctx, err)
	}
	return nil
}

// moduleFault adds the remedies to the reason why the module is unavailable.
func (p *server) moduleFault(ctx context.Context, reason error) error {
	command := installCommand(p.cfg.BinDir)
	if first := module.Prerequisites(ctx, p.cfg.BinDir); first != "" {
		command = first + " && " + command
	}
	return &pg.FaultError{
		Kind: unprotectedError{}, Err: reason,
		Remedy: "run `" + command + "` on every database host, or accept that a failover can lose canceled commits " +
			"with postgres.protect_commits: false (pghad init --protect-commits=false, or NoCommitModule in Go)",
	}
}

// installCommand returns the command that installs the module for the users of this program.
func installCommand(binDir string) string {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		info = &debug.BuildInfo{}
	}
	// The PATH of sudo does not include the directory of go install.
	if program, err := os.Executable(); err == nil && info.Path == modulePath+"/cmd/pghad" {
		return fmt.Sprintf("sudo %s install-module --bin-dir %s", shellword.Quote(program), shellword.Quote(binDir))
	}
	version := ""
	for _, dependency := range info.Deps {
		if dependency.Path == modulePath && dependency.Replace == nil { // This form works in any directory.
			version = "@" + dependency.Version
		}
	}
	return fmt.Sprintf("go run -exec sudo %s/pg/module/install%s %s", modulePath, version, shellword.Quote(binDir))
}

// requireProtectionOf refuses the first clone of a node that would lack the module although its source
// has it. The node could otherwise become the primary, and the cluster would lose the protection.
func (c *Controller) requireProtectionOf(ctx context.Context, source pg.Upstream) error {
	if !c.settings.isNewNode() || !c.wantsModule.Load() {
		return nil
	}
	missing := c.server.checkModuleExists(ctx)
	if missing == nil {
		return nil
	}
	protected, err := c.peers.ProtectsCommits(ctx, source)
	if err != nil || !protected {
		return err
	}
	return c.server.moduleFault(ctx, missing)
}

// isNewNode reports whether the controller has never configured a server. Missing protections must not
// block the upgrade, the restore or the re-clone of an existing node.
func (r *settingsRecord) isNewNode() bool { return r.current().Revision == 0 }
