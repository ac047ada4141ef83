package cli

import (
	"context"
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
	}
	flags.add(cmd)
	return a.changes(cmd, func(ctx context.Context, _ []string) (*task.Result, error) {
		c, err := a.open(ctx, flags)
		if err != nil {
			return nil, err
		}
		defer c.close()
		table, is := c.store.(*dynamodb.Store)
		if !is {
			return nil, task.Usage(errors.New("create-table requires dcs.type: dynamodb"))
		}
		text := "table " + c.cfg.DCS.Table + " is ready\n"
		if _, err := c.records(ctx); err == nil {
			return task.Unchanged(text), nil
		}
		if err := table.CreateTable(ctx); err != nil {
			return nil, err
		}
		return task.Changed(text), nil
	})
}
