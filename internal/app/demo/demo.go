package demo

import "context"

// Run runs Options.Script and prints its result. Without a script, it shows the cluster live until
// the user presses q or ctx is canceled. An error means that the demo itself failed; a failure of
// the cluster is reported in the result. The caller should cancel ctx on an interrupt.
func Run(ctx context.Context, o Options) (Result, error) {
	o, err := o.withDefaults()
	if err != nil {
		return Result{}, err
	}
	if o.Script == "" {
		return runLive(ctx, o)
	}
	result, err := playScript(ctx, o)
	result.DCS = o.DCS
	result.DCSMembers = o.DCSMembers
	if printed := result.write(o.Stdout, o.JSON); err == nil {
		err = printed
	}
	return result, err
}
