package cli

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
	"time"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/watch"
)

// metricsTimeout limits a request for the metrics.
const metricsTimeout = 10 * time.Second

// watcherFlags holds the flags of the commands that follow the primary from an application's host.
type watcherFlags struct {
	agents                                       []string
	metrics, caFile, certFile, keyFile, stateDir string
}

// add defines the flags. The stateDir argument describes the default of --state-dir.
func (f *watcherFlags) add(cmd *cobra.Command, stateDir string) {
	set := cmd.Flags()
	set.StringSliceVar(&f.agents, "agents", nil, "comma-separated `URLS` of the REST API of one or more nodes; the others are discovered")
	requireFlags(cmd, "agents")
	set.StringVar(&f.metrics, "metrics-listen", "", "serve Prometheus metrics without authentication at this `HOST:PORT`")
	set.StringVar(&f.caFile, "ca-file", "", "`FILE` with the cluster's CA certificate; defaults to the system's certificates")
	set.StringVar(&f.certFile, "cert-file", "", "client certificate `FILE`, if the nodes set api.tls.client_certificates")
	set.StringVar(&f.keyFile, "key-file", "", "`FILE` with the key for --cert-file")
	set.StringVar(&f.stateDir, "state-dir", "", "`DIR` in which to remember the agents and the primary; defaults to "+stateDir)
}

func (f *watcherFlags) watchConfig(ctx context.Context, defaultStateDir string, logger *slog.Logger) (watch.Config, error) {
	security, err := reloadingTLS(ctx, f.tlsConfig, logger)
	if _, _, invalid := net.SplitHostPort(f.metrics); f.metrics != "" && invalid != nil {
		err = fmt.Errorf("--metrics-listen: invalid address %q: use the form 127.0.0.1:8009", f.metrics)
	}
	if err != nil {
		return watch.Config{}, task.Usage(err)
	}
	file := newMemoryFile(cmp.Or(f.stateDir, defaultStateDir), f.agents, logger)
	return watch.Config{
		URLs:   f.agents,
		TLS:    security,
		Memory: file.load(ctx),
		Save:   func(memory watch.Memory) { file.save(ctx, memory) },
		Logger: logger,
	}, nil
}

func (f *watcherFlags) serveMetrics(ctx context.Context, metrics http.Handler) (stop func(), _ error) {
	if f.metrics == "" {
		return func() {}, nil
	}
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", f.metrics)
	if err != nil {
		return nil, fmt.Errorf("--metrics-listen: %w", err) // not a usage error, so that systemd tries again
	}
	routes := http.NewServeMux()
	routes.Handle("GET /metrics", metrics)
	server := &http.Server{Handler: routes, ReadTimeout: metricsTimeout, WriteTimeout: metricsTimeout}
	go server.Serve(listener) //nolint:errcheck // it returns only after Close
	return func() { _ = server.Close() }, nil
}

func (f *watcherFlags) tlsConfig() (*tls.Config, error) {
	cfg := &tls.Config{MinVersion: tls.VersionTLS12}
	if f.caFile != "" {
		pem, err := os.ReadFile(f.caFile)
		if err == nil {
			cfg.RootCAs, err = certs.ParsePool(f.caFile, pem)
		}
		if err != nil {
			return nil, fmt.Errorf("--ca-file: %w", err)
		}
	}
	if (f.certFile == "") != (f.keyFile == "") {
		return nil, errors.New("--cert-file and --key-file must be used together")
	}
	if f.certFile != "" {
		pair, err := tls.LoadX509KeyPair(f.certFile, f.keyFile)
		if err != nil {
			return nil, fmt.Errorf("could not load --cert-file and --key-file: %w", err)
		}
		cfg.Certificates = []tls.Certificate{pair}
	}
	return cfg, nil
}
