package convert

import (
	"context"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/procfs"
)

// This file plans what happens to the units and the log of a converted server.

// planUnits finds the units that would start the server, those that depend on them, and the limits
// that the agent's unit must take over.
func (p *Plan) planUnits(ctx context.Context, j *Journal) error {
	all, err := j.place.ServicesFor(ctx, j.DataDir, j.Service.Unit)
	if err != nil {
		return err
	}
	j.Others = slices.DeleteFunc(all, func(s setup.Service) bool { return s.Unit == j.Service.Unit })
	for _, s := range j.standIns() {
		p.noticed.addf("%s no longer starts or stops PostgreSQL, and is shown as active whatever the server does. "+
			"Use pghad restart, and monitor pghad list or the metrics instead.", s.Unit)
	}

	unclear, err := j.place.UnclearUnits(ctx)
	if err != nil {
		return err
	}
	for _, unit := range unclear {
		if unit != j.Service.Unit {
			p.noticed.addf(setup.UnclearUnitWarning+".", unit, j.DataDir)
		}
	}

	p.needs.Limits = setup.Limits{}
	if j.startedByHand() {
		p.noticed.addf("Do not start the server with pg_ctl again, and remove that command from any cron job. It could start a second primary.")
	} else {
		if j.Service.Dependents, err = j.place.Dependents(ctx, j.Service.Unit); err != nil {
			return err
		}
		if err := p.planLimits(ctx, j); err != nil {
			return err
		}
	}
	if dependents := j.Service.Dependents; len(dependents) > 0 {
		p.noticed.addf("These units depend on %s, and keep running: %s. At boot, they start once this node is running.", j.Service.Unit, listOf(dependents))
		p.lacking.addf("While this host is a replica, its server accepts no writes from %s.", listOf(dependents))
	}
	for _, dir := range slices.Sorted(maps.Keys(p.Space)) {
		p.needs.Limits.RequireMount(dir)
	}
	if wal := walVolume(j.DataDir); wal != "" {
		p.needs.Limits.RequireMount(wal)
		p.lacking.addf("Only this host has its WAL in %s. The replicas keep theirs in the data directory.", wal)
	}
	p.other.addf("%s is enabled. At boot, it waits for network-online.target. It also gets these directives: %s.", agentUnit, p.needs.Limits)
	return nil
}

func (p *Plan) planLimits(ctx context.Context, j *Journal) error {
	limits, others, err := j.place.LimitsOf(ctx, j.Service.Unit)
	if err != nil {
		return err
	}
	p.needs.Limits = limits
	if len(others) > 0 {
		p.other.addf("These directives of %s no longer apply: %s. Add those that you need with systemctl edit pghad.", j.Service.Unit, strings.Join(others, ", "))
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
		p.other.addf("The log stays in %s. Errors during a start go to %s.", p.inDataDir(p.Settings["log_directory"]), setup.DefaultLog(dataDir))
	case p.Log != "":
		p.other.addf("The log stays in %s.", p.Log)
		p.lacking.addf("The other nodes log to %s, which only the user postgres can read. To change that, set postgres.log there.", setup.DefaultLog(dataDir))
	default:
		p.noticed.addf("The log moves to %s, and is no longer in the journal or another file. Only the user postgres can read it, "+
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
