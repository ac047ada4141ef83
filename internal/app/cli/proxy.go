package cli

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/daemon"
	"github.com/pghad/pghad/internal/app/proxy"
	"github.com/pghad/pghad/internal/app/sdnotify"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/watch"
)

// The proxy's default address. Every node's certificate has that name.
const proxyHost, proxyPort = "localhost", 6433

func (a *app) proxy() *cobra.Command {
	var (
		flags  watcherFlags
		listen string
		server proxy.Proxy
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
		RunE:    a.command(func(cmd *cobra.Command) error { return a.runProxy(cmd.Context(), flags, listen, &server) }),
	}
	flags.add(cmd, "$STATE_DIRECTORY or ~/.local/state/pghad")
	cmd.Flags().StringVar(&listen, "listen", proxyHost+":"+strconv.Itoa(proxyPort), "`HOST:PORT` for clients; the server sees all of them as coming from this host")
	cmd.Flags().IntVar(&server.MaxWaiting, "max-waiting", 4096, "maximum `NUMBER` of connections that wait for a primary")
	addDuration(cmd.Flags(), &server.MaxWait, "max-wait", time.Minute, "maximum `DURATION` that a connection waits for a primary")
	return cmd
}

func (a *app) runProxy(ctx context.Context, flags watcherFlags, listen string, server *proxy.Proxy) error {
	if server.MaxWaiting < 1 || server.MaxWait <= 0 {
		return task.Usage(errors.New("--max-waiting and --max-wait must be positive"))
	}
	var logging daemon.Options
	defer logging.LogTo(a.Err, config.Log{Level: "info"})()
	cfg, err := flags.watchConfig(ctx, defaultStateDir(), logging.Logger)
	if err != nil {
		return err
	}
	cfg.Drain = func(context.Context) {} // The proxy cannot see transactions, so the primary need not wait for it.
	watcher, err := watch.Start(cfg)
	if err != nil {
		return task.Usage(fmt.Errorf("--agents: %w", err))
	}
	defer watcher.Close()
	server.Cluster = watcher
	server.Logger = logging.Logger
	stop, err := flags.serveMetrics(ctx, server.Metrics())
	if err != nil {
		return err
	}
	defer stop()
	listeners, err := listenOnAll(ctx, listen)
	if err != nil {
		return fmt.Errorf("--listen: %w", err)
	}
	sdnotify.Waiting(ctx, logging.Logger, "listening on "+listen)
	server.Serve(ctx, listeners...)
	return nil
}

// listenOnAll listens on every address of a host name, because drivers differ in which one they try.
func listenOnAll(ctx context.Context, address string) (listeners []*net.TCPListener, _ error) {
	host, text, _ := net.SplitHostPort(address) // An invalid address has no host.
	port, err := strconv.ParseUint(text, 10, 16)
	if err != nil || port == 0 || host == "" {
		return nil, task.Usage(fmt.Errorf("invalid address %q: use the form localhost:6433", address))
	}
	ips, err := net.DefaultResolver.LookupIPAddr(ctx, host)
	seen := map[string]bool{}
	for _, ip := range ips {
		if seen[ip.String()] {
			continue
		}
		seen[ip.String()] = true
		listener, failed := net.ListenTCP("tcp", &net.TCPAddr{IP: ip.IP, Zone: ip.Zone, Port: int(port)})
		if err = failed; err == nil {
			listeners = append(listeners, listener)
		} else if errors.Is(err, syscall.EADDRINUSE) { // Other errors occur if IPv6 is turned off.
			return nil, err
		}
	}
	if len(listeners) == 0 {
		return nil, err
	}
	return listeners, nil
}
