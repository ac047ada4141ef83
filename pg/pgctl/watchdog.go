package pgctl

import (
	"context"
	"path/filepath"
	"regexp"
	"sync/atomic"

	"github.com/pghad/pghad/internal/postgres/diagnose"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/procfs"
	"github.com/pghad/pghad/internal/timectx"
)

// silentWorkFactor times timeouts.Source is how long a tool may wait for work that this host
// cannot observe: the source's checkpoint or file list, or whatever a CloneCommand has asked
// another host to do. A source that has died is detected much sooner; see sourceKeepalives.
const silentWorkFactor = 30

// tablespaceProgress matches the end of a progress line of pg_basebackup.
var tablespaceProgress = regexp.MustCompile(`(\d+)/(\d+) tablespace`)

// runCopyTool runs a tool that copies data for as long as it makes progress. While a PostgreSQL
// binary is transferring data, it may stall for timeouts.Source.
func (b *base) runCopyTool(ctx context.Context, tool process.Tool) error {
	var (
		pid, idle    atomic.Int64
		transferring atomic.Bool
	)
	name := filepath.Base(tool.Argv[0])
	line := tool.Line
	builtin := filepath.Dir(tool.Argv[0]) == filepath.Clean(b.cfg.BinDir)
	tool.Started = func(started int) { pid.Store(int64(started)) }
	tool.Line = func(text string) {
		if _, _, isProgress := diagnose.CopyProgress(text); builtin && isProgress {
			// After the last tablespace, pg_basebackup waits for its child, which streams the WAL.
			found := tablespaceProgress.FindStringSubmatch(text)
			transferring.Store(found == nil || found[1] != found[2])
		}
		line(text)
	}
	ctx, cancel := timectx.WhileAdvancing(ctx, b.clock, silentWorkFactor*b.cfg.timeouts.Source, name, func() uint64 {
		return treeWork(int(pid.Load()), procfs.All())
	})
	defer cancel()
	ctx, cancel = timectx.WhileAdvancing(ctx, b.clock, b.cfg.timeouts.Source, name, func() uint64 {
		if !transferring.Load() {
			idle.Add(1)
		}
		// The child does not count here, because WAL keeps arriving while the transfer is stuck.
		return uint64(idle.Load()) + procfs.Work(int(pid.Load())) //nolint:gosec // the count is positive
	})
	defer cancel()
	_, err := b.programs.Execute(ctx, tool)
	return err
}

// treeWork adds up the work of a process and its descendants among the given processes.
func treeWork(pid int, all []procfs.Stat) uint64 {
	work := procfs.Work(pid)
	for _, p := range all {
		if p.Parent == pid && pid != 0 {
			work += treeWork(p.PID, all)
		}
	}
	return work
}
