package cli

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/warn"
)

func (a *app) list() *cobra.Command {
	return a.reader(reader{
		use:    "list",
		probes: true,
		short:  "Show the nodes of a cluster with their roles, states and lag",
		long: `list shows whether the cluster accepts writes, the leader and its timeline, the
standbys that commits wait for, the last election and switchover, and maintenance
mode. A table of the nodes follows; columns that are empty for all nodes are omitted.

  ROLE      commits wait for a quorum standby or sync standby, but not for a replica
  LAG       WAL that the node has not flushed, and the age of the oldest WAL that it
            has not replayed
  RESTART   pending: changed settings or a newly installed minor version of PostgreSQL
            require a restart (pghad restart --pending)
            scheduled: a restart was scheduled with pghad restart --at
  TAGS      tags that differ from the defaults

The health line shows how many hosts the cluster can lose. Warnings below the table
explain reduced fault tolerance and settings that differ between the nodes. Each
warning and problem has a code, which names its section in runbooks.md. Scripts should
check "health" in the output of -o json.

Notes below the table show what a node is waiting for and the progress of a clone.
For a node that is offline, they show when it was last seen and how much WAL is
retained for it. An offline node stays in the list until you run pghad remove.

The information is reported by the nodes and may be a few seconds old, so list also
checks that the PostgreSQL servers respond.`,
		show: func(namespace, cluster string, reading clusterstate.Reading) (any, func(io.Writer) error) {
			view := clusterview.Build(namespace, cluster, reading)
			return view, func(w io.Writer) error { return clusterview.WriteTable(w, view) }
		},
	})
}

func (a *app) topology() *cobra.Command {
	return a.reader(reader{
		use:   "topology",
		short: "Show the replication topology",
		long:  "topology shows the nodes as a tree, with each replica below the node that it streams from.",
		show: func(namespace, cluster string, reading clusterstate.Reading) (any, func(io.Writer) error) {
			view := clusterview.Build(namespace, cluster, reading)
			return view, func(w io.Writer) error { return clusterview.WriteTopology(w, view) }
		},
	})
}

// reader describes a command that reads the records of a cluster and displays them.
type reader struct {
	use, short, long string
	probes           bool // also probe the PostgreSQL servers
	// show returns the result for JSON output, and a function that writes it as text.
	show func(namespace, cluster string, reading clusterstate.Reading) (any, func(io.Writer) error)
}

func (a *app) reader(r reader) *cobra.Command {
	var flags readerFlags
	cmd := &cobra.Command{
		Use:   r.use,
		Short: r.short,
		Long:  r.long,
		Example: strings.ReplaceAll("  pghad USE\n  pghad USE --watch\n"+
			"  pghad USE --dcs http://10.0.0.1:2379 --cluster orders -o json", "USE", r.use),
		Args: cobra.NoArgs,
		RunE: a.command(func(cmd *cobra.Command) error {
			return a.read(cmd.Context(), flags, r)
		}),
	}
	flags.add(cmd)
	return cmd
}

func (a *app) read(ctx context.Context, flags readerFlags, r reader) error {
	pause, err := flags.pause()
	if err != nil {
		return task.Usage(err)
	}
	c, err := a.open(ctx, flags.clientFlags)
	if err != nil {
		return err
	}
	defer c.close()
	if pause == 0 {
		return a.readOnce(ctx, c, r, flags.clientFlags)
	}
	return a.repeat(ctx, pause, func(once *app) error { return once.readOnce(ctx, c, r, flags.clientFlags) })
}

// readOnce reads the records and displays them.
func (a *app) readOnce(ctx context.Context, c *client, r reader, flags clientFlags) error {
	records, err := c.glance(ctx)
	if err != nil {
		if r.probes && ctx.Err() == nil {
			if status := clusterview.WithoutStore(ctx, c.options); status != "" {
				a.sayf("%s", status)
			}
			if full := localnode.FullDisk(c.cfg); full != "" {
				a.sayf("problem (%s): %s", warn.DiskSpace, full)
			}
		}
		return err
	}
	inspect := clusterview.Inspect
	if r.probes {
		inspect = clusterview.InspectAndProbe
	}
	reading := inspect(ctx, c.cfg, c.store, records)
	result, write := r.show(c.cfg.Namespace, c.cfg.Cluster, reading)
	if a.json {
		err = a.printJSON(result)
	} else {
		err = write(a.Out)
	}
	if err == nil && flags.cluster != "" && c.missing(records) { // A node's own cluster may not exist yet.
		return c.missingError()
	}
	return err
}

// missing reports whether the records show that the cluster does not exist.
func (c *client) missing(records stored.Cluster) bool {
	reading := clusterview.NewReading(c.cfg, records)
	view := clusterview.Build(c.cfg.Namespace, c.cfg.Cluster, reading)
	return view.Verdict.Code == clusterstate.Missing
}

func (c *client) missingError() error {
	return task.Refused(fmt.Errorf("cluster %s does not exist in namespace %s; check the name", c.cfg.Cluster, c.cfg.Namespace))
}
