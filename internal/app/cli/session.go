package cli

import (
	"context"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/stored"
)

// inspector returns the Inspector for the node with the given configuration file.
func (a *app) inspector(file string) task.Inspector { return a.inspectorWith(file, (*client).records) }

// inspectorWith is like inspector, but uses the given function to read the records.
func (a *app) inspectorWith(file string, read func(*client, context.Context) (stored.Cluster, error)) task.Inspector {
	return func(ctx context.Context, inspect func(*config.Config, dcs.Store, stored.Cluster) error) error {
		c, err := a.open(ctx, clientFlags{file: file})
		if err != nil {
			return err
		}
		defer c.close()
		records, err := read(c, ctx)
		if err != nil {
			return err
		}
		return inspect(c.cfg, c.store, records)
	}
}

// session connects a procedure to the user and to a client's cluster. With yes, it never prompts.
func (a *app) session(c *client, yes bool) *task.Session {
	return &task.Session{
		UI:      ui{a, yes},
		Cluster: c.cfg.Cluster,
		Timing:  c.cfg.Timing,
		By:      a.by(),
		Sources: c.options,
		Records: c.records,
		Explain: c.words,
	}
}

// operate opens the store, and runs a procedure that needs an Operator.
func (a *app) operate[R any](ctx context.Context, flags clientFlags, procedure func(*client, *admin.Operator) (*R, error)) (*R, error) {
	c, o, err := a.openOperator(ctx, flags)
	if err != nil {
		return nil, err
	}
	defer c.close()
	return procedure(c, o)
}
