package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/daemon"
	"github.com/pghad/pghad/internal/app/embedded"
	"github.com/pghad/pghad/internal/app/preflight"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/operation"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
)

// clientFlags select the cluster and the output format. An empty flag leaves the setting to the
// environment and the configuration file.
type clientFlags struct {
	file, store, endpoints, chroot, cluster, namespace string
	output                                             string
}

// add registers the flags on a command.
func (f *clientFlags) add(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringVarP(&f.file, "config", "c", "", "configuration `FILE` of any node; defaults to PGHAD_CONFIG or "+defaultConfigFile)
	flags.Var(&storeURL{f}, "dcs", "store `URL`, instead of --dcs-type and --dcs-endpoints: http://10.0.0.1:2379,10.0.0.2:2379 or zookeeper://10.0.0.1:2181/chroot")
	flags.StringVar(&f.store, "dcs-type", "", "store `TYPE`, such as etcd or zookeeper (dcs.type)")
	flags.StringVar(&f.endpoints, "dcs-endpoints", "", "comma-separated store `ADDRESSES` (dcs.endpoints)")
	flags.StringVar(&f.cluster, "cluster", "", "cluster `NAME`")
	flags.StringVar(&f.namespace, "namespace", "", "`PREFIX` of the cluster's keys in the store")
	flags.StringVarP(&f.output, "output", "o", "table", "output `FORMAT`: table, json or yaml")
	flags.StringVarP(&f.output, "format", "f", "table", "alias for --output, as in patronictl")
	_ = flags.MarkHidden("format") // cannot fail for an existing flag
}

// overrides returns the flags that were set, as configuration overrides.
func (f *clientFlags) overrides() []config.Flag {
	var given []config.Flag
	for _, flag := range []config.Flag{
		{Name: "--dcs-type", Key: "dcs.type", Text: f.store},
		{Name: "--dcs-endpoints", Key: "dcs.endpoints", Text: f.endpoints},
		{Name: "--dcs", Key: "dcs.chroot", Text: f.chroot},
		{Name: "--cluster", Key: "cluster", Text: f.cluster},
		{Name: "--namespace", Key: "namespace", Text: f.namespace},
	} {
		if flag.Text != "" {
			given = append(given, flag)
		}
	}
	return given
}

// clientOptions returns the sources of a command's configuration.
func (a *app) clientOptions(flags clientFlags) config.Options {
	given := flags.overrides()
	return config.Options{File: a.configFile(flags.file, given...), Env: a.Env, Flags: given}
}

// storeURL implements the --dcs flag, which combines the store's type, addresses and chroot.
type storeURL struct{ flags *clientFlags }

// Type and String implement pflag.Value.
func (*storeURL) Type() string   { return "url" }
func (*storeURL) String() string { return "" }

// Set implements pflag.Value.
func (u *storeURL) Set(text string) error {
	scheme, rest, is := strings.Cut(text, "://")
	rest, path, _ := strings.Cut(strings.TrimRight(rest, "/"), "/")
	addresses := strings.Split(rest, ",")
	f := u.flags
	switch {
	case !is || slices.Contains(addresses, ""):
	case (scheme == "http" || scheme == "https") && path == "":
		for i := range addresses {
			addresses[i] = scheme + "://" + strings.TrimPrefix(addresses[i], scheme+"://")
		}
		f.store = config.StoreEtcd
		f.endpoints = strings.Join(addresses, ",")
		return nil
	case scheme == config.StoreZooKeeper || scheme == "zk":
		f.store = config.StoreZooKeeper
		f.endpoints = rest
		if path != "" {
			f.chroot = "/" + path
		}
		return nil
	}
	return errors.New("expected http://HOST:PORT or https://HOST:PORT for etcd, or zookeeper://HOST:PORT/CHROOT for ZooKeeper; separate multiple hosts with commas")
}

// client is a command's connection to the store.
type client struct {
	cfg     *config.Config
	options config.Options // the sources of cfg
	store   dcs.Store
}

// open loads the configuration and creates a client without connecting yet. The caller must close
// it.
func (a *app) open(ctx context.Context, flags clientFlags) (*client, error) {
	return a.openFor(ctx, flags, false)
}

// openFor is like open. If useAPI is true, it also loads the REST API credentials.
func (a *app) openFor(ctx context.Context, flags clientFlags, useAPI bool) (*client, error) {
	options := a.clientOptions(flags)
	options.Client = true
	options.Asks = useAPI
	cfg, err := config.LoadContext(ctx, options)
	if err != nil {
		return nil, err
	}
	if why := daemon.Refusal(cfg); why != "" { // This host's store may not be the cluster's.
		a.sayf("warning: %s", why)
	}
	store, err := stores.Open(ctx, cfg, slog.New(slog.DiscardHandler))
	if err != nil {
		return nil, err
	}
	return &client{cfg: cfg, options: options, store: store}, nil
}

// openOperator is like open, and also returns an Operator for commands that change the cluster.
func (a *app) openOperator(ctx context.Context, flags clientFlags) (*client, *admin.Operator, error) {
	c, err := a.open(ctx, flags)
	if err != nil {
		return nil, nil, err
	}
	o, err := c.operator(ctx)
	if err != nil {
		c.close()
		return nil, nil, err
	}
	return c, o, nil
}

// openOperations is like openOperator, for the operations that package admin does not export.
func (a *app) openOperations(ctx context.Context, flags clientFlags) (*client, *operation.Client, error) {
	c, err := a.open(ctx, flags)
	if err != nil {
		return nil, nil, err
	}
	o, err := c.operations(ctx)
	if err != nil {
		c.close()
		return nil, nil, err
	}
	return c, o, nil
}

func (c *client) close() { _ = c.store.Close() } // the result no longer depends on the store

// records reads the cluster's records.
func (c *client) records(ctx context.Context) (stored.Cluster, error) {
	records, err := stores.ReadFromAnyEndpoint(ctx, c.cfg, c.store)
	if err != nil {
		return records, c.storeError(ctx, err)
	}
	return records, nil
}

// glance is like records, for a command that only shows them. An operator runs such commands during an
// incident, so it gives up soon after the first timeout, and looks for the cause while it waits.
func (c *client) glance(ctx context.Context) (stored.Cluster, error) {
	var early sync.WaitGroup
	defer early.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	diagnosis := sync.OnceValue(func() string { return c.diagnose(ctx) })
	early.Go(func() {
		if timectx.Pause(ctx, c.cfg.Timing.Request/4) == nil {
			diagnosis()
		}
	})
	brief, stop := context.WithTimeout(ctx, c.cfg.Timing.Request*5/4)
	defer stop()
	records, err := stores.ReadFromAnyEndpoint(brief, c.cfg, c.store)
	if err != nil {
		return records, c.withAdvice(err, diagnosis())
	}
	return records, nil
}

// diagnose returns a likely reason why the store does not respond, or "".
func (c *client) diagnose(ctx context.Context) string {
	if c.cfg.DCS.Type != config.StoreEmbedded {
		return ""
	}
	return embedded.Diagnose(ctx, c.cfg)
}

// storeError wraps an error from reading the store with a hint for the operator.
func (c *client) storeError(ctx context.Context, err error) error {
	return c.withAdvice(err, c.diagnose(ctx))
}

// withAdvice is storeError with the result of diagnose.
func (c *client) withAdvice(err error, diagnosis string) error {
	place := c.cfg.DCS.Type
	look := "check that it is running and reachable from this host"
	if endpoints := embedded.Current(c.cfg).DCS.Endpoints; len(endpoints) > 0 {
		place = "the store at " + strings.Join(endpoints, ", ")
		look = "check that the store is running and that dcs.endpoints is correct"
	}
	expired := preflight.ExpiredStoreCertificate(c.cfg)
	look = cmp.Or(expired, diagnosis, look)
	text := fmt.Sprintf("could not read cluster %s from %s: %s", c.cfg.Cluster, place, reasonOf(err))
	needsHint := expired != "" || !errors.Is(err, dcs.ErrDenied) // a store that denies access is reachable
	if needsHint && !strings.HasSuffix(text, look) {             // The store's error may end with the same advice.
		text += "; " + look
	}
	return &rewordedError{text: text, error: err}
}

// rewordedError replaces the message of an error. errors.Is still matches the original error.
type rewordedError struct {
	error
	text string
}

func (e *rewordedError) Error() string { return e.text }
func (e *rewordedError) Unwrap() error { return e.error }

// reasonOf returns the dial or certificate error within a store error, or the whole message if there
// is none. It points out if the address in the dial error is that of a proxy.
func reasonOf(err error) string {
	text := err.Error()
	if at := strings.LastIndex(text, "dial tcp "); at >= 0 {
		reason, _, _ := strings.Cut(text[at:], `"`)
		reason = strings.TrimRight(reason, ")")
		if strings.HasSuffix(text[:at], "proxyconnect tcp: ") {
			return "could not connect to the proxy in https_proxy or http_proxy: " + reason
		}
		return reason
	}
	if at := strings.LastIndex(text, "tls: failed to verify certificate: "); at >= 0 {
		return strings.TrimSuffix(text[at:], `")`) // gRPC quotes the error
	}
	return text
}

// operations is like operator, for the operations that package admin does not export.
func (c *client) operations(ctx context.Context) (*operation.Client, error) {
	stores.SelectEndpoint(ctx, c.cfg, c.store)
	keys, err := record.NewKeys(c.cfg.Namespace, c.cfg.Cluster)
	if err != nil {
		return nil, err
	}
	return operation.NewClient(operation.Config{Store: c.store, Keys: keys, Timing: c.cfg.Timing.HA()})
}

// operator returns an Operator for the cluster, on a working endpoint of the store if there is one.
func (c *client) operator(ctx context.Context) (*admin.Operator, error) {
	stores.SelectEndpoint(ctx, c.cfg, c.store)
	keys, err := record.NewKeys(c.cfg.Namespace, c.cfg.Cluster)
	if err != nil {
		return nil, err
	}
	return admin.NewOperator(admin.OperatorConfig{Store: c.store, Keys: keys, Timing: c.cfg.Timing.HA()})
}

// words converts an Operator error for display, so that all commands report an unreachable store
// in the same way.
func (c *client) words(ctx context.Context, err error) error {
	if _, hasCode := errors.AsType[*task.Error](err); hasCode {
		return err
	}
	switch {
	case err == nil, errors.Is(err, admin.ErrRefused), errors.Is(err, dcs.ErrAmbiguous):
		return err
	case ctx.Err() != nil:
		return task.Refused(fmt.Errorf("%w; nothing was changed", task.StopReason(ctx)))
	case errors.Is(err, dcs.ErrUnavailable), errors.Is(err, context.DeadlineExceeded):
		return c.storeError(ctx, err)
	}
	return err
}
