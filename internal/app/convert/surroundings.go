package convert

import (
	"context"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/pghad/pghad/internal/app/handover"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/procfs"
)

// This file plans what happens to the units and the log of a converted server.

// planUnits finds the units that would start the server, those that depend on them, and the limits
// that the agent's unit must take over.
func (p *Plan) planUnits(ctx context.Context, c *Conversion) error {
	all, err := c.Place.ServicesFor(ctx, c.DataDir, c.Service.Unit)
	if err != nil {
		return err
	}
	c.Others = slices.DeleteFunc(all, func(s setup.Service) bool { return s.Unit == c.Service.Unit })
	for _, s := range c.standIns() {
		p.noticed.Addf("%s no longer starts or stops PostgreSQL, and is shown as active whatever the server does. "+
			"Use pghad restart, and monitor pghad list or the metrics instead.", s.Unit)
	}

	unclear, err := c.Place.UnclearUnits(ctx)
	if err != nil {
		return err
	}
	for _, unit := range unclear {
		if unit != c.Service.Unit {
			p.noticed.Addf(setup.UnclearUnitWarning+".", unit, c.DataDir)
		}
	}

	p.needs.Limits = setup.Limits{}
	if c.startedByHand() {
		p.noticed.Addf("Do not start the server with pg_ctl again, and remove that command from any cron job. It could start a second primary.")
	} else {
		if c.Service.Dependents, err = c.Place.Dependents(ctx, c.Service.Unit); err != nil {
			return err
		}
		if err := p.planLimits(ctx, c); err != nil {
			return err
		}
	}
	if dependents := c.Service.Dependents; len(dependents) > 0 {
		p.noticed.Addf("These units depend on %s, and keep running: %s. At boot, they start once this node is running.", c.Service.Unit, handover.ListOf(dependents))
		p.lacking.Addf("While this host is a replica, its server accepts no writes from %s.", handover.ListOf(dependents))
	}
	for _, dir := range slices.Sorted(maps.Keys(p.Space)) {
		p.needs.Limits.RequireMount(dir)
	}
	if wal := walVolume(c.DataDir); wal != "" {
		p.needs.Limits.RequireMount(wal)
		p.lacking.Addf("Only this host has its WAL in %s. The replicas keep theirs in the data directory.", wal)
	}
	p.other.Addf("%s is enabled. At boot, it waits for network-online.target. It also gets these directives: %s.", handover.AgentUnit, p.needs.Limits)
	return nil
}

func (p *Plan) planLimits(ctx context.Context, c *Conversion) error {
	limits, others, err := c.Place.LimitsOf(ctx, c.Service.Unit)
	if err != nil {
		return err
	}
	p.needs.Limits = limits
	if len(others) > 0 {
		p.other.Addf("These directives of %s no longer apply: %s. Add those that you need with systemctl edit pghad.", c.Service.Unit, strings.Join(others, ", "))
	}
	return nil
}

// walVolume returns the directory of the WAL if it is a link's target or a mount point, and otherwise "".
func walVolume(dataDir string) string {
	dir := filepath.Join(dataDir, "pg_wal")
	if _, err := os.Readlink(dir); err == nil {
		target, _ := filepath.EvalSymlinks(dir) // The server is using it.
		return target
	}
	var data, wal unix.Stat_t
	if unix.Stat(dataDir, &data) != nil || unix.Stat(dir, &wal) != nil {
		return ""
	}
	if data.Dev == wal.Dev {
		return ""
	}
	return dir
}

// planLog keeps the file that receives the server's standard error, with its mode and its rotation.
func (p *Plan) planLog(dataDir string) {
	p.Log = logFile(dataDir)
	switch {
	case p.Settings["logging_collector"] == "on":
		p.Log = ""
		p.other.Addf("The log stays in %s. Errors during a start go to %s.", p.inDataDir(p.Settings["log_directory"]), setup.DefaultLog(dataDir))
	case p.Log != "":
		p.other.Addf("The log stays in %s.", p.Log)
		p.lacking.Addf("The other nodes log to %s, which only the user postgres can read. To change that, set postgres.log there.", setup.DefaultLog(dataDir))
	default:
		p.noticed.Addf("The log moves to %s, and is no longer in the journal or another file. Only the user postgres can read it, "+
			"and logrotate keeps 14 days. To change that, set postgres.log.", setup.DefaultLog(dataDir))
	}
}

// logFile returns the file that receives a running server's standard error, or "" if the agent cannot
// use it.
func logFile(dataDir string) string {
	pid, _ := process.Running(dataDir) // The callers have checked that.
	path, err := os.Readlink(procfs.Path(pid, "fd/2"))
	if err != nil || !filepath.IsAbs(path) {
		return ""
	}
	info, err := os.Stat(path)
	if err != nil || !info.Mode().IsRegular() {
		return ""
	}
	// A re-clone would delete a log in the data directory.
	if host.Within(path, dataDir) || !isWritable(path) {
		return ""
	}
	return path
}

// isWritable reports whether the node's user can replace or recreate a file.
func isWritable(path string) bool {
	return unix.Access(filepath.Dir(path), unix.W_OK) == nil && unix.Access(path, unix.W_OK) == nil
}
