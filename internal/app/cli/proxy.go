package cli

import (
	"errors"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/connect"
	"github.com/pghad/pghad/internal/app/daemon"
	"github.com/pghad/pghad/internal/app/proxy"
	"github.com/pghad/pghad/internal/app/sidecar"
	"github.com/pghad/pghad/internal/app/task"
)

func (a *app) proxy() *cobra.Command {
	var (
		options sidecar.Options
		listen  string
		server  proxy.Proxy
	)
	cmd := &cobra.Command{
		Use:   "proxy",
		Short: "Forward a local address to the primary",
		Long: `proxy runs on an application's host, and forwards every connection to the primary. It
holds new connections while there is no primary, and closes those to a primary that was
replaced. TLS, authentication and cancel requests pass through, and nothing is pooled,
so every driver and all session features work. A switchover still ends the sessions.

It needs no node configuration and no API password. It remembers the agents and the
primary across restarts, and rereads its TLS files for each connection to an agent. While
no agent can be reached, it uses the last primary, unless it has seen that server stop.
The application gets its URL from pghad dsn --proxy.`,
		Example: "  pghad proxy --agents https://10.0.0.11:8008,https://10.0.0.12:8008 --ca-file /etc/pghad/ca.crt",
		Args:    cobra.NoArgs,
		RunE: a.command(func(cmd *cobra.Command) error {
			if server.MaxWaiting < 1 || server.MaxWait <= 0 {
				return task.Usage(errors.New("--max-waiting and --max-wait must be positive"))
			}
			var logging daemon.Options
			defer logging.LogTo(a.Err, config.Log{Level: "info"})()
			return sidecar.RunProxy(cmd.Context(), options, listen, &server, logging.Logger)
		}),
	}
	addSidecarFlags(cmd, &options, "$STATE_DIRECTORY or ~/.local/state/pghad")
	cmd.Flags().StringVar(&listen, "listen", connect.ProxyHost+":"+strconv.Itoa(connect.ProxyPort), "`HOST:PORT` for clients; the server sees all of them as coming from this host")
	cmd.Flags().IntVar(&server.MaxWaiting, "max-waiting", 4096, "maximum `NUMBER` of connections that wait for a primary")
	addDuration(cmd.Flags(), &server.MaxWait, "max-wait", time.Minute, "maximum `DURATION` that a connection waits for a primary")
	return cmd
}

// addSidecarFlags defines the flags of the commands that follow the primary from an application's
// host. The stateDir argument describes the default of --state-dir.
func addSidecarFlags(cmd *cobra.Command, o *sidecar.Options, stateDir string) {
	set := cmd.Flags()
	set.StringSliceVar(&o.Agents, "agents", nil, "comma-separated `URLS` of the REST API of one or more nodes; the others are discovered")
	requireFlags(cmd, "agents")
	set.StringVar(&o.MetricsListen, "metrics-listen", "", "serve Prometheus metrics without authentication at this `HOST:PORT`")
	set.StringVar(&o.CAFile, "ca-file", "", "`FILE` with the cluster's CA certificate; defaults to the system's certificates")
	set.StringVar(&o.CertFile, "cert-file", "", "client certificate `FILE`, if the nodes set api.tls.client_certificates")
	set.StringVar(&o.KeyFile, "key-file", "", "`FILE` with the key for --cert-file")
	set.StringVar(&o.StateDir, "state-dir", "", "`DIR` in which to remember the agents and the primary; defaults to "+stateDir)
}
