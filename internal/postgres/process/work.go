package process

import (
	"strings"

	"github.com/pghad/pghad/internal/procfs"
	"github.com/pghad/pghad/pg"
)

// Work samples the processes that start, recover, checkpoint and stop a postmaster's server. It
// ignores sessions and walsenders, because a busy one may be what keeps the server from stopping.
func Work(postmaster int, stopping bool) (work pg.Work) {
	children := childrenOf(postmaster)
	if len(children) == 0 { // releasing a large shared memory segment takes seconds
		work.Checkpoint = procfs.Work(postmaster)
	}
	for _, child := range children {
		switch child.kind {
		case "startup":
			// A startup process that is waiting for WAL reads the last page again and again.
			if !child.Asleep {
				work.Recovery += procfs.Work(child.PID)
			}
		case "checkpointer":
			work.Checkpoint += procfs.Work(child.PID)
		case "":
			// An exiting process has no title. Its exit is part of a shutdown. At any other time it is
			// a session, and clients that come and go would make a stuck checkpoint appear to advance.
			if !stopping {
				continue
			}
			work.Checkpoint += procfs.Work(child.PID)
		default:
			continue
		}
		work.Bytes += procfs.Transferred(child.PID)
	}
	return work
}

// titled is a child process of a postmaster.
type titled struct {
	Auxiliary
	kind string // the first word of its title, or ""
}

func childrenOf(postmaster int) (children []titled) {
	for _, p := range procfs.All() {
		if p.Parent != postmaster || !p.Alive() {
			continue
		}
		found := titled{PID: p.PID, Asleep: p.State == 'S'}
		title := strings.Join(procfs.Arguments(p.PID), " ") // "postgres: [cluster_name: ]kind [activity]"
		if _, after, ok := strings.CutLast(title, ": "); ok {
			kind, activity, _ := strings.Cut(after, " ")
			found.kind = kind
			found.Activity = strings.TrimSpace(activity)
		}
		children = append(children, found)
	}
	return children
}
