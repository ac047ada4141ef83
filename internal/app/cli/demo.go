package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/demo"
	"github.com/pghad/pghad/internal/app/task"
)

func (a *app) demo() *cobra.Command {
	var options demo.Options
	cmd := &cobra.Command{
		Use:   "demo",
		Short: "Run a three-node demo cluster on this host, with no configuration",
		Long: `demo starts three PostgreSQL nodes, a store, and clients that write continuously. A
live display shows the leader, replication lag, acknowledged rows and write outages.
You can press keys to kill the leader's postmaster, agent or entire node, to stop
the store, or to request a switchover.

With --witness, the cluster consists of two database servers and a witness, which stores
only WAL. Kill the primary to see the other server take over without losing a commit.

By default the store is the built-in etcd. With --dcs, the demo uses a store that is
installed on this host: etcd and zookeeper (Debian packages etcd-server and
zookeeper), kubernetes (kube-apiserver), consul, s3 (minio), or dynamodb (the moto
emulator).

With --haproxy, the clients connect through HAProxy, which must be installed. The
scripts named stop-... stop and restart individual components, and report the effect
on an application. The routes script counts the failed requests of each client route
(connection string, HAProxy, PgBouncer, Go) in a switchover, a restart and a failover.

With --script, the demo runs one failure scenario unattended and prints a verdict.
The exit code is 0 only if no acknowledged row was lost, no two nodes accepted writes
at the same time, and the cluster behaved as expected. The demo stops its processes
and removes its files when it exits. If it is killed, a helper process does that shortly
afterward.

Scripts: ` + strings.Join(demo.Scripts(), ", "),
		Example: "  pghad demo\n  pghad demo --witness\n  pghad demo --script kill-node --json\n  pghad demo --dcs zookeeper --dcs-members 3 --script dcs-outage\n  pghad demo --haproxy --script stop-each",
		Args:    cobra.NoArgs,
		RunE: a.command(func(cmd *cobra.Command) error {
			return a.runDemo(cmd.Context(), options)
		}),
	}
	f := cmd.Flags()
	f.StringVar(&options.Script, "script", "", "run the script `NAME` unattended")
	f.BoolVar(&options.JSON, "json", false, "print the script's result as a JSON object")
	f.StringVar(&options.Sabotage, "sabotage", "", "inject a defect that the verdict must detect: "+strings.Join(demo.Sabotages(), " or ")+" (`NAME`)")
	f.StringVar(&options.DCS, "dcs", demo.DCSEmbedded, "store `TYPE`: "+strings.Join(demo.DCSKinds(), ", "))
	f.IntVar(&options.DCSMembers, "dcs-members", 1, "`NUMBER` of store servers: 1, or 3 for etcd and zookeeper")
	f.StringVar(&options.Mode, "mode", demo.ModeQuorum, "replication `MODE`: "+demo.ModeQuorum+", or "+demo.ModeAsync+", in which a failover may lose commits")
	f.BoolVar(&options.Witness, "witness", false, "run two database servers and a witness instead of three servers")
	f.BoolVar(&options.HAProxy, "haproxy", false, "route the clients' writes through HAProxy")
	f.BoolVar(&options.Quick, "quick", false, "use short timeouts: a lease of 3s instead of the default 10s")
	f.BoolVar(&options.Keep, "keep", false, "keep the files if the verdict is not ok")
	cmd.AddCommand(a.demoSweep())
	return cmd
}

// demoSweep returns the hidden command that cleans up after a killed demo.
func (a *app) demoSweep() *cobra.Command {
	var options demo.SweepOptions
	cmd := &cobra.Command{
		Use:    "sweep",
		Short:  "Clean up after a killed demo (internal)",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE: a.command(func(cmd *cobra.Command) error {
			options.Parent = a.In
			return demo.RunSweep(cmd.Context(), options)
		}),
	}
	cmd.Flags().StringVar(&options.Dir, "dir", "", "the demo's directory")
	return cmd
}

func (a *app) runDemo(ctx context.Context, options demo.Options) error {
	switch {
	case options.Script != "" && !slices.Contains(demo.Scripts(), options.Script):
		return task.Usage(fmt.Errorf("invalid --script %q: expected one of %s", options.Script, strings.Join(demo.Scripts(), ", ")))
	case options.Sabotage != "" && !slices.Contains(demo.Sabotages(), options.Sabotage):
		return task.Usage(fmt.Errorf("invalid --sabotage %q: expected one of %s", options.Sabotage, strings.Join(demo.Sabotages(), ", ")))
	case !slices.Contains(demo.DCSKinds(), options.DCS):
		return task.Usage(fmt.Errorf("invalid --dcs %q: expected one of %s", options.DCS, strings.Join(demo.DCSKinds(), ", ")))
	case options.DCSMembers != 1 && options.DCSMembers != 3:
		return task.Usage(fmt.Errorf("invalid --dcs-members %d: expected 1 or 3", options.DCSMembers))
	case options.DCSMembers != 1 && options.DCS != demo.DCSEtcd && options.DCS != demo.DCSZooKeeper:
		return task.Usage(fmt.Errorf("--dcs-members %d requires --dcs %s or %s; the %s store always has one member", options.DCSMembers, demo.DCSEtcd, demo.DCSZooKeeper, options.DCS))
	case options.Mode != demo.ModeQuorum && options.Mode != demo.ModeAsync:
		return task.Usage(fmt.Errorf("invalid --mode %q: expected %s or %s", options.Mode, demo.ModeQuorum, demo.ModeAsync))
	case demo.NeedsHAProxy(options.Script) && !options.HAProxy:
		return task.Usage(fmt.Errorf("--script %s requires --haproxy", options.Script))
	case options.Script == "" && (options.JSON || options.Sabotage != ""):
		return task.Usage(errors.New("--json and --sabotage require --script"))
	}
	options.Stdout = a.Out
	options.Stderr = a.Err
	if terminal, ok := a.In.(*os.File); ok {
		options.Stdin = terminal
	}
	result, err := demo.Run(ctx, options)
	if err != nil {
		return fmt.Errorf("demo: %w", err)
	}
	if options.Script != "" && !result.OK() {
		return fmt.Errorf("demo: script %s ended with verdict %s", options.Script, result.Verdict)
	}
	return nil
}

// demoEtcd returns the hidden command that runs the demo's etcd in a separate process.
func (a *app) demoEtcd() *cobra.Command {
	var options demo.EtcdOptions
	cmd := &cobra.Command{
		Use:    "demo-etcd",
		Short:  "Run the demo's etcd (internal)",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE: a.command(func(cmd *cobra.Command) error {
			return demo.RunEtcd(cmd.Context(), options)
		}),
	}
	cmd.Flags().StringVar(&options.Dir, "dir", "", "the demo's directory")
	cmd.Flags().StringVar(&options.ClientURL, "client-url", "", "URL to listen on")
	return cmd
}
