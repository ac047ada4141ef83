package cli

import (
	"errors"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/dcs/dynamodb"
	"github.com/pghad/pghad/internal/app/task"
)

func (a *app) storeCreateTable() *cobra.Command {
	var flags clientFlags
	cmd := &cobra.Command{
		Use:   "create-table",
		Short: "Create the DynamoDB table if it does not exist",
		Long: `create-table creates the table named by dcs.table with on-demand billing, and waits
until it is ready. One table can serve any number of clusters.`,
		Args: cobra.NoArgs,
		RunE: a.command(func(cmd *cobra.Command) error {
			c, err := a.open(cmd.Context(), flags)
			if err != nil {
				return err
			}
			defer c.close()
			table, is := c.store.(*dynamodb.Store)
			if !is {
				return task.Usage(errors.New("create-table requires dcs.type: dynamodb"))
			}
			if err := table.CreateTable(cmd.Context()); err != nil {
				return err
			}
			return a.print("table " + c.cfg.DCS.Table + " is ready\n")
		}),
	}
	flags.add(cmd)
	return cmd
}
