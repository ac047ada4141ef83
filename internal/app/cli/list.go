package cli

import (
	"context"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/app/daemon"
	"github.com/pghad/pghad/internal/clusterstate"
)

func (a *app) list() *cobra.Command {
	return a.reader(reader{
		use:   "list",
		asks:  true,
		short: "Show the nodes of a cluster, its leader, and what each node waits for",
		long: `list shows whether clients can write, the leader with its term and timeline, the
quorum that confirms commits, the last election and switchover, and maintenance. Then
comes a table of the nodes, without the columns that are empty for all of them:

  ROLE      commits wait for a quorum standby or sync standby, and not for a replica
  LAG       WAL of the leader that the node has not flushed, and for how long there has
            been WAL that it has not replayed
  RESTART   pending: settings wait for a restart of PostgreSQL (pghad restart --pending);
            scheduled: pghad restart --at has asked for one
  TAGS      those that differ from the default

Below it stands what a node waits for, how far a copy of its data is, and, of a node that
is off, when it was last seen and how much WAL is kept for it. It stays in the list until
pghad remove.

What list reads is self-reported by the nodes and some moments old. So it also asks the
PostgreSQL servers whether they answer.`,
		show: func(namespace, cluster string, reading clusterstate.Reading, warnings []string) (any, func(io.Writer) error) {
			view := clusterview.Build(namespace, cluster, reading)
			view.Problems = append(view.Problems, warnings...)
			return view, func(w io.Writer) error { return clusterview.WriteTable(w, view) }
		},
	})
}

func (a *app) topology() *cobra.Command {
	return a.reader(reader{
		use:   "topology",
		short: "Show which node streams from which",
		long:  "topology shows the nodes of a cluster as a tree: below each node those that stream from it.",
		show: func(namespace, cluster string, reading clusterstate.Reading, _ []string) (any, func(io.Writer) error) {
			view := clusterview.Build(namespace, cluster, reading)
			return view, func(w io.Writer) error { return clusterview.WriteTopology(w, view) }
		},
	})
}

// reader is a command that reads the records of a cluster once and shows them.
type reader struct {
	use, short, long string
	asks             bool // also the PostgreSQL servers, whether they answer
	// show returns the result as JSON has it, and how to write it for people.
	// warnings are about the servers of the store.
	show func(namespace, cluster string, reading clusterstate.Reading, warnings []string) (any, func(io.Writer) error)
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
		return &usageError{err}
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

// readOnce reads the records and shows them.
func (a *app) readOnce(ctx context.Context, c *client, r reader, flags clientFlags) error {
	records, err := c.records(ctx)
	if err != nil {
		if r.asks && ctx.Err() == nil {
			a.withoutStore(ctx, flags)
		}
		return err
	}
	var warnings []string
	for _, warning := range daemon.StoreHealth(ctx, c.cfg, c.store) {
		warnings = append(warnings, "store: "+warning.Text)
	}
	reading := c.reading(records)
	if r.asks {
		reading.Probe(ctx, "", daemon.Ping)
	}
	result, write := r.show(c.cfg.Namespace, c.cfg.Cluster, reading, warnings)
	if c.json {
		return a.printJSON(result)
	}
	return write(a.Out)
}
