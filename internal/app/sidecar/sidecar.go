// Package sidecar runs the commands that follow the primary from an application's host: pghad proxy
// and pghad pgbouncer.
package sidecar

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"github.com/pghad/pghad/internal/app/pgbouncer"
	"github.com/pghad/pghad/internal/app/proxy"
	"github.com/pghad/pghad/internal/app/sdnotify"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/watch"
)

// Options holds the settings that the proxy and the PgBouncer driver share.
type Options struct {
	Agents        []string // the URLs of their REST API
	MetricsListen string   // "" for no metrics
	StateDir      string   // "" for the command's default

	CAFile, CertFile, KeyFile string
}

// RunProxy serves clients at the address listen until ctx is canceled.
func RunProxy(ctx context.Context, o Options, listen string, server *proxy.Proxy, logger *slog.Logger) error {
	cfg, err := o.watchConfig(ctx, defaultStateDir(), logger)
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
	server.Logger = logger
	stop, err := o.serveMetrics(ctx, server.Metrics())
	if err != nil {
		return err
	}
	defer stop()
	listeners, err := listenOnAll(ctx, listen)
	if err != nil {
		return fmt.Errorf("--listen: %w", err)
	}
	sdnotify.Waiting(ctx, logger, "listening on "+listen)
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

// RunPgBouncer keeps a PgBouncer pointed at the primary until ctx is canceled.
func RunPgBouncer(ctx context.Context, o Options, cfg pgbouncer.Config) error {
	agents, err := o.watchConfig(ctx, filepath.Dir(cfg.File), cfg.Logger)
	if err != nil {
		return err
	}
	driver, err := pgbouncer.New(cfg)
	if err != nil {
		return task.Exit(task.ExitUsage, fmt.Errorf("--file: %w", err))
	}
	watcher, err := watch.Start(driver.WatchConfig(agents))
	if err != nil {
		return task.Usage(fmt.Errorf("--agents: %w", err))
	}
	defer watcher.Close()
	stop, err := o.serveMetrics(ctx, driver.Metrics())
	if err != nil {
		return err
	}
	defer stop()
	driver.Run(ctx, watcher)
	return nil
}

// metricsTimeout limits a request for the metrics.
const metricsTimeout = 10 * time.Second

func (o *Options) watchConfig(ctx context.Context, defaultStateDir string, logger *slog.Logger) (watch.Config, error) {
	security, err := reloadingTLS(ctx, o.tlsConfig, logger)
	if _, _, invalid := net.SplitHostPort(o.MetricsListen); o.MetricsListen != "" && invalid != nil {
		err = fmt.Errorf("--metrics-listen: invalid address %q: use the form 127.0.0.1:8009", o.MetricsListen)
	}
	if err != nil {
		return watch.Config{}, task.Usage(err)
	}
	file := newMemoryFile(cmp.Or(o.StateDir, defaultStateDir), o.Agents, logger)
	return watch.Config{
		URLs:   o.Agents,
		TLS:    security,
		Memory: file.load(ctx),
		Save:   func(memory watch.Memory) { file.save(ctx, memory) },
		Logger: logger,
	}, nil
}

func (o *Options) serveMetrics(ctx context.Context, metrics http.Handler) (stop func(), _ error) {
	if o.MetricsListen == "" {
		return func() {}, nil
	}
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", o.MetricsListen)
	if err != nil {
		return nil, fmt.Errorf("--metrics-listen: %w", err) // not a usage error, so that systemd tries again
	}
	routes := http.NewServeMux()
	routes.Handle("GET /metrics", metrics)
	server := &http.Server{Handler: routes, ReadTimeout: metricsTimeout, WriteTimeout: metricsTimeout}
	go server.Serve(listener) //nolint:errcheck // it returns only after Close
	return func() { _ = server.Close() }, nil
}

func (o *Options) tlsConfig() (*tls.Config, error) {
	cfg := &tls.Config{MinVersion: tls.VersionTLS12}
	if o.CAFile != "" {
		pem, err := os.ReadFile(o.CAFile)
		if err == nil {
			cfg.RootCAs, err = certs.ParsePool(o.CAFile, pem)
		}
		if err != nil {
			return nil, fmt.Errorf("--ca-file: %w", err)
		}
	}
	if (o.CertFile == "") != (o.KeyFile == "") {
		return nil, errors.New("--cert-file and --key-file must be used together")
	}
	if o.CertFile != "" {
		pair, err := tls.LoadX509KeyPair(o.CertFile, o.KeyFile)
		if err != nil {
			return nil, fmt.Errorf("could not load --cert-file and --key-file: %w", err)
		}
		cfg.Certificates = []tls.Certificate{pair}
	}
	return cfg, nil
}
