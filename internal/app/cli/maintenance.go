package cli

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/record"
)

// maintenanceFlags holds the flags of the maintenance subcommands.
type maintenanceFlags struct {
	clientFlags
	wait    bool
	force   bool
	yes     bool
	timeout time.Duration // 0 selects a timeout that suits any healthy node
}

func (a *app) maintenance() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "maintenance",
		Short: "Turn maintenance mode on or off (suspends automatic failover)",
		Long: `In maintenance mode, pghad does not start, stop, promote or fence PostgreSQL on its
own, and it holds no elections, even if a server or the store fails. Replication
continues, and the nodes keep their locks and records up to date. If the primary
fails, the cluster stays without a primary, and its standbys are disconnected until
it is running again with all of their WAL.

pghad stops a server only if it may be a second primary, such as a replica that was
promoted by hand, or if its node was declared lost by pghad store repair.`,
		Args: cobra.NoArgs,
		RunE: a.command(func(*cobra.Command) error {
			return &usageError{errors.New("maintenance requires a subcommand: enable, disable or show")}
		}),
	}
	cmd.AddCommand(a.maintenanceEnable(), a.maintenanceDisable(), a.maintenanceShow())
	return cmd
}

func (a *app) maintenanceEnable() *cobra.Command {
	var flags maintenanceFlags
	cmd := &cobra.Command{
		Use:     "enable",
		Aliases: []string{"on"},
		Short:   "Turn on maintenance mode",
		Long: `enable turns on maintenance mode. Until it is turned off, there is no automatic
failover, and pghad does not start or stop PostgreSQL. Each node applies the change
at its next check; with --wait, the command returns once all running nodes have
confirmed it. If maintenance mode is already on, nothing changes.`,
		Args: cobra.NoArgs,
		RunE: a.command(func(cmd *cobra.Command) error {
			return a.runMaintenance(cmd.Context(), flags, (*maintenanceRun).enable)
		}),
	}
	flags.add(cmd)
	flags.addWait(cmd)
	cmd.Flags().BoolP("yes", "y", false, "accepted for consistency with other commands; enable never asks for confirmation")
	return cmd
}

func (a *app) maintenanceDisable() *cobra.Command {
	var flags maintenanceFlags
	cmd := &cobra.Command{
		Use:     "disable",
		Aliases: []string{"off"},
		Short:   "Turn off maintenance mode",
		Long: `disable requests the end of maintenance mode. Maintenance mode ends when the node that
was the primary when maintenance began has confirmed that its data matches the store.
Until then no node takes any action, because that server may still accept writes.

--force ends maintenance mode without that confirmation. Use it only if PostgreSQL on
that node is stopped and cannot start by itself, because another node may be promoted
immediately. The command refuses --force while that node is running.`,
		Args: cobra.NoArgs,
		RunE: a.command(func(cmd *cobra.Command) error {
			return a.runMaintenance(cmd.Context(), flags, (*maintenanceRun).disable)
		}),
	}
	flags.add(cmd)
	flags.addWait(cmd)
	cmd.Flags().BoolVar(&flags.force, "force", false, "do not wait for the last primary, which must be down")
	cmd.Flags().BoolVarP(&flags.yes, "yes", "y", false, "with --force, do not ask for confirmation")
	return cmd
}

func (a *app) maintenanceShow() *cobra.Command {
	var flags maintenanceFlags
	cmd := &cobra.Command{
		Use:   "show",
		Short: "Show whether maintenance mode is on, and which nodes have confirmed it",
		Args:  cobra.NoArgs,
		RunE: a.command(func(cmd *cobra.Command) error {
			return a.runMaintenance(cmd.Context(), flags, (*maintenanceRun).show)
		}),
	}
	flags.add(cmd)
	return cmd
}

func (f *maintenanceFlags) addWait(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&f.wait, "wait", false, "wait until all running nodes have confirmed the change")
	addDuration(cmd.Flags(), &f.timeout, "timeout", 0, "maximum `DURATION` to wait, such as 1m; defaults to the TTL plus the election timeout")
}

// maintenanceRun holds the state of one maintenance subcommand.
type maintenanceRun struct {
	app      *app
	client   *client
	operator *admin.Operator
	flags    maintenanceFlags
}

func (a *app) runMaintenance(ctx context.Context, flags maintenanceFlags, do func(*maintenanceRun, context.Context) error) error {
	switch {
	case flags.timeout < 0:
		return &usageError{fmt.Errorf("invalid --timeout %s: must be positive", flags.timeout)}
	case flags.timeout > 0 && !flags.wait:
		return &usageError{errors.New("--timeout requires --wait")}
	case flags.yes && !flags.force:
		return &usageError{errors.New("--yes requires --force")}
	}
	c, o, err := a.openOperator(ctx, flags.clientFlags)
	if err != nil {
		return err
	}
	defer c.close()
	return do(&maintenanceRun{app: a, client: c, operator: o, flags: flags}, ctx)
}

func (r *maintenanceRun) enable(ctx context.Context) error {
	if err := r.operator.EnableMaintenance(ctx, r.app.by()); err != nil {
		return r.client.words(ctx, err)
	}
	return r.finish(ctx, true)
}

func (r *maintenanceRun) disable(ctx context.Context) error {
	if r.flags.force {
		return r.force(ctx)
	}
	if err := r.operator.DisableMaintenance(ctx); err != nil {
		return r.client.words(ctx, err)
	}
	return r.finish(ctx, false)
}

func (r *maintenanceRun) force(ctx context.Context) error {
	if err := r.app.checkCanConfirm(r.flags.yes); err != nil {
		return err
	}
	state, err := r.operator.Maintenance(ctx)
	if err != nil {
		return r.client.words(ctx, err)
	}
	if state.On() && !r.flags.yes {
		r.app.sayf("Maintenance mode will end without confirmation from %s. PostgreSQL on %s must be stopped and unable to start by itself.",
			cmp.Or(state.Primary, "the last primary"), cmp.Or(state.Primary, "that node"))
		r.app.sayf("Otherwise two servers may accept writes at the same time, and the old primary's writes will be lost.")
		if err := r.app.confirm(ctx, "Is that node down?"); err != nil {
			return err
		}
	}
	if err := r.operator.ForceMaintenanceOff(ctx); err != nil {
		return r.client.words(ctx, err)
	}
	return r.finish(ctx, false)
}

func (r *maintenanceRun) show(ctx context.Context) error {
	state, err := r.operator.Maintenance(ctx)
	if err != nil {
		return r.client.words(ctx, err)
	}
	return r.print(state)
}

// finish waits for the nodes if --wait was given, and prints the resulting state.
func (r *maintenanceRun) finish(ctx context.Context, on bool) error {
	if !r.flags.wait {
		state, err := r.operator.Maintenance(ctx)
		if err != nil {
			return &outcomeError{code: ExitFailed, err: fmt.Errorf("%w; the request was stored, but the current state could not be read", err)}
		}
		return r.print(state)
	}
	t := r.client.cfg.Timing
	limit := cmp.Or(r.flags.timeout, t.TTL+t.ElectionTimeout)
	waiting, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("timed out after %s", limit))
	defer cancel()
	last := ""
	state, err := r.operator.AwaitMaintenance(waiting, on, func(s admin.MaintenanceState) {
		if text := waitingText(s, on); text != "" && text != last {
			r.app.sayf("%s", text)
			last = text
		}
	})
	if waiting.Err() != nil && err != nil {
		err = &outcomeError{code: ExitFailed, err: fmt.Errorf("%w; the request remains in effect: %s",
			stopReason(waiting), cmp.Or(waitingText(state, on), "the records could not be read"))}
	}
	if err != nil {
		return r.client.words(ctx, err)
	}
	return r.print(state)
}

// waitingText names the nodes that have not confirmed yet. It returns "" if there are none.
func waitingText(s admin.MaintenanceState, on bool) string {
	switch {
	case !on && s.Mode == record.MaintenanceLeaving:
		return fmt.Sprintf("waiting for %s to confirm the end of maintenance mode", cmp.Or(s.Primary, "the last primary"))
	case len(s.Waiting()) > 0:
		return "waiting for " + strings.Join(s.Waiting(), ", ")
	}
	return ""
}

func (r *maintenanceRun) print(s admin.MaintenanceState) error {
	if r.client.json {
		return r.app.printJSON(s)
	}
	var text bytes.Buffer
	since := cmp.Or(s.Since, "an unknown time")
	switch {
	case s.Mode == record.MaintenanceLeaving:
		fmt.Fprintf(&text, "maintenance mode is ending; waiting for %s to confirm\n", cmp.Or(s.Primary, "the last primary"))
	case s.On():
		fmt.Fprintf(&text, "maintenance mode is on since %s (primary at that time: %s)\n", since, cmp.Or(s.Primary, "not recorded"))
	default:
		fmt.Fprintln(&text, "maintenance mode is off")
	}
	if !s.On() && !slices.ContainsFunc(s.Nodes, func(n admin.MaintenanceNode) bool { return n.Keeps }) {
		return r.app.print(text.String()) // the nodes' status messages predate the end of maintenance
	}
	if len(s.Nodes) > 0 {
		fmt.Fprintln(&text)
	}
	var table bytes.Buffer
	tw := tabwriter.NewWriter(&table, 0, 0, 2, ' ', 0)
	for i, n := range s.Nodes {
		if i == 0 {
			fmt.Fprintln(tw, "NODE\tAGENT\tCONFIRMED\tWHY")
		}
		agent := "absent"
		keeps := "-"
		if n.Present {
			agent = "present"
			keeps = "no"
		}
		if n.Keeps {
			keeps = "yes"
		}
		fmt.Fprintf(tw, "%s\t%s\t%s\t%s\n", n.Name, agent, keeps, strings.Join(strings.Fields(n.Why), " "))
	}
	_ = tw.Flush() // writing to a buffer cannot fail
	for line := range strings.Lines(table.String()) {
		text.WriteString(strings.TrimRight(line, " \n") + "\n")
	}
	return r.app.print(text.String())
}
