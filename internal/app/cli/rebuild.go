package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/operation"
)

// rebuildFlags holds the flags of rebuild-records.
type rebuildFlags struct {
	clientFlags
	without []string
	yes     bool
}

func (a *app) rebuildRecords() *cobra.Command {
	var flags rebuildFlags
	cmd := &cobra.Command{
		Use:   "rebuild-records",
		Short: "Rebuild the cluster's records after the store was emptied or restored",
		Long: `rebuild-records recovers a cluster whose store was lost, emptied, or restored from an
old backup. Nodes ignore such a stale store: they keep their state, report the problem
(see pghad why), and publish their cached copies of the records. Normally the last
primary rebuilds the records from those copies automatically. Use this command if that
node is gone too, or if maintenance mode is on. It proposes records that supersede all
cached copies, shows them, and writes them in one transaction after you confirm.

The command refuses if the cached copies conflict, or if too few agents are running.
Start the missing agents, or use --without to confirm that a node is permanently down.
The command does not promote any node: the last primary continues if it is running,
and otherwise the nodes hold an election.

Exit codes: 0 records written, 1 refused, 2 usage or configuration error, 3 failed or
unreachable, 4 outcome unknown.`,
		Example: "  pghad rebuild-records",
		Args:    cobra.NoArgs,
		RunE: a.command(func(cmd *cobra.Command) error {
			return a.runRebuild(cmd.Context(), flags)
		}),
	}
	flags.add(cmd)
	cmd.Flags().StringSliceVar(&flags.without, "without", nil, "ignore these `NODES`, which are permanently down or became the primary on a stale store")
	cmd.Flags().BoolVarP(&flags.yes, "yes", "y", false, "do not ask for confirmation")
	return cmd
}

// rebuildOutcome is the output of rebuild-records -o json. The JSON format is stable.
type rebuildOutcome struct {
	SystemID string   `json:"system_id"`
	Primary  string   `json:"primary"`
	Members  []string `json:"members"`
	K        int      `json:"k"`
	Version  uint64   `json:"version"`
	Election uint64   `json:"election"`
	Timeline uint64   `json:"timeline"`
	Said     []string `json:"said"`
	Silent   []string `json:"silent"`
}

func (a *app) runRebuild(ctx context.Context, flags rebuildFlags) error {
	c, o, err := a.openOperations(ctx, flags.clientFlags)
	if err != nil {
		return err
	}
	defer c.close()
	if err := a.checkCanConfirm(flags.yes); err != nil {
		return err
	}
	p, err := o.ProposeRecords(ctx, operation.RebuildRequest{By: a.by(), Without: flags.without})
	if err != nil {
		return c.words(ctx, err)
	}
	last := p.History[len(p.History)-1]
	a.sayf("proposed records for cluster %s:", c.cfg.Cluster)
	a.sayf("  system ID  %s", p.SystemID)
	a.sayf("  quorum     version %d: commits wait for %s", p.Quorum.Version, clusterstate.WaitsFor(p.Quorum.Config))
	a.sayf("  term       %d, primary %s, timeline %s", p.Failover.ID, last.Primary, last.Timeline)
	a.sayf("  history    %d terms", len(p.History))
	if p.Maintenance {
		a.sayf("  mode       maintenance mode is on, according to the nodes")
	}
	a.sayf("  source     cached records of %s", listText(p.Said))
	if len(p.Silent) > 0 {
		a.sayf("  no report  %s", strings.Join(p.Silent, ", "))
	}
	if !flags.yes {
		if err := a.confirm(ctx, "Write these records?"); err != nil {
			return err
		}
	}
	switch err := o.WriteRecords(ctx, p); {
	case errors.Is(err, dcs.ErrConflict):
		return &outcomeError{code: ExitRefused, err: fmt.Errorf("the records changed after they were read; nothing was written; run the command again (%w)", err)}
	case err != nil:
		return c.words(ctx, err)
	}
	if !c.json {
		return a.print(fmt.Sprintf("records rebuilt: quorum version %d, term %d\n", p.Quorum.Version, p.Failover.ID))
	}
	out := rebuildOutcome{
		SystemID: p.SystemID, Primary: p.Quorum.Primary.Node, Members: []string{}, K: p.Quorum.K, Version: p.Quorum.Version,
		Election: p.Failover.ID, Timeline: uint64(last.Timeline), Said: p.Said, Silent: append([]string{}, p.Silent...),
	}
	for _, m := range p.Quorum.Members {
		out.Members = append(out.Members, m.Node)
	}
	return a.printJSON(out)
}
