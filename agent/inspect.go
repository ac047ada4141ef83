package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/ha/view"
	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/daemon"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/internal/warn"
)

// View is the result of "pghad list", and encodes to the same JSON. Most tools need only these fields:
//
//	Verdict.Code     "accepting" (view.Accepting) if clients can write
//	Health.Healthy   whether the cluster can survive the loss of a host
//	Health.Warnings  the reasons if it cannot, each with a code
//	Leader, Nodes    the primary's name, and the state of every node
//
// For all fields and codes, run "go doc -all github.com/pghad/pghad/ha/view".
type View = view.View

// NodeView is an element of View.Nodes. For its fields, see [view.Node].
type NodeView = view.Node

// Explanation is the result of "pghad why", and encodes to the same JSON. For its fields, see
// [view.Explanation].
type Explanation = view.Explanation

// Target selects a cluster, either by File or by Store and Cluster. The environment is ignored.
type Target struct {
	// File is the configuration file of any node. It is needed to check the members of an embedded
	// store if Store wraps the client of dcs/etcd.
	File string
	// Store replaces the store that File describes. The caller closes it. With a client of dcs/memory,
	// such as one of a hatest.Fixture, no server is contacted.
	Store dcs.Store
	// Namespace and Cluster override the values in File. The default namespace is "service".
	Namespace, Cluster string
	// Clock dates the view and times the polling of [WaitHealthy]. The default is the real clock.
	Clock clock.Clock
}

// Inspect returns what "pghad list" and "pghad why" show. Like them, it reads the store and checks
// that the PostgreSQL servers respond, so it needs no running agent. The error matches
// [dcs.ErrNotFound] if the cluster does not exist, and [ErrConfig] if the target is invalid.
func Inspect(ctx context.Context, target Target) (View, Explanation, error) {
	cfg, err := target.load(ctx)
	if err != nil {
		return View{}, Explanation{}, classify(err)
	}
	store := target.Store
	if store == nil {
		if store, err = stores.Open(ctx, cfg, slog.New(slog.DiscardHandler)); err != nil {
			return View{}, Explanation{}, classify(err)
		}
		defer store.Close() //nolint:errcheck // the result no longer depends on the store
	}
	records, err := stores.ReadFromAnyEndpoint(ctx, cfg, store)
	if err != nil {
		return View{}, Explanation{}, fmt.Errorf("could not read cluster %s: %w", cfg.Cluster, err)
	}
	reading := clusterview.Inspect(ctx, cfg, store, records)
	if refusal := daemon.Refusal(cfg); refusal != "" { // This host's store may not be the cluster's.
		reading.Problems = append(reading.Problems, warn.Stray.Newf("%s", refusal))
	}
	reading.At = cmp.Or(target.Clock, clock.New()).Now()
	if _, inMemory := store.(interface{ InMemory() }); !inMemory {
		reading.Probe(ctx, "", clusterview.Ping)
	}
	if ctx.Err() != nil { // Canceled checks would be reported as failures of the cluster.
		return View{}, Explanation{}, ctx.Err()
	}
	if reading.Judge().Code == view.Missing {
		return View{}, Explanation{}, fmt.Errorf("cluster %s does not exist in namespace %s: %w", cfg.Cluster, cfg.Namespace, dcs.ErrNotFound)
	}
	list := clusterview.Build(cfg.Namespace, cfg.Cluster, reading)
	return list.View, clusterview.Explain(cfg.Namespace, cfg.Cluster, reading), nil
}

// WaitHealthy inspects a cluster once a second until it can survive the loss of any one host. It keeps
// waiting while the store is unavailable or the cluster does not exist. If ctx ends first, it returns the
// last view, and an error that wraps the cause of ctx and names what was missing.
func WaitHealthy(ctx context.Context, target Target) (last View, _ error) {
	var missing error
	for {
		now, _, err := Inspect(ctx, target)
		switch {
		case now.Health.Healthy, errors.Is(err, ErrConfig), errors.Is(err, dcs.ErrClosed):
			return now, err
		case err == nil:
			_, texts := warn.Split(now.Health.Warnings)
			last = now
			missing = errors.New(strings.Join(texts, "; "))
		case ctx.Err() == nil || missing == nil:
			missing = err
		}
		if timectx.Sleep(ctx, cmp.Or(target.Clock, clock.New()), time.Second) != nil {
			return last, fmt.Errorf("the cluster did not become healthy: %w: %w", context.Cause(ctx), missing)
		}
	}
}

// Open returns the target that a node's configuration file describes, with its Store, Namespace and Cluster
// filled in. [Clusters] and the Operator of ha/admin take that store, and record.NewKeys takes the names.
// Open does not connect, and its errors match [ErrConfig]. The caller must close the store.
func Open(ctx context.Context, file string) (Target, error) {
	cfg, err := Target{File: file}.load(ctx)
	if err != nil {
		return Target{}, classify(err)
	}
	store, err := stores.Open(ctx, cfg, slog.New(slog.DiscardHandler))
	return Target{File: file, Store: store, Namespace: cfg.Namespace, Cluster: cfg.Cluster}, classify(err)
}

func (t Target) load(ctx context.Context) (*config.Config, error) {
	if t.File == "" && (t.Store == nil || t.Cluster == "") {
		return nil, configError{errors.New("invalid target: set File, or Store and Cluster")}
	}
	overrides := []config.Flag{
		{Name: "Target.Namespace", Key: "namespace", Text: t.Namespace},
		{Name: "Target.Cluster", Key: "cluster", Text: t.Cluster},
	}
	overrides = slices.DeleteFunc(overrides, func(f config.Flag) bool { return f.Text == "" })
	return config.LoadContext(ctx, config.Options{File: t.File, Flags: overrides, Client: true, CustomStore: t.Store != nil})
}

// Clusters returns the sorted names of the clusters in a namespace of the store. The default
// namespace is "service". Clusters that have not been initialized, and those of Patroni, are omitted.
func Clusters(ctx context.Context, store dcs.Store, namespace string) ([]string, error) {
	namespace = cmp.Or(namespace, "service")
	if err := record.ValidName("namespace", namespace); err != nil {
		return nil, configError{err}
	}
	prefix := "/" + namespace + "/"
	kvs, err := store.List(ctx, prefix)
	if err != nil {
		return nil, fmt.Errorf("could not list the clusters in namespace %s: %w", namespace, err)
	}
	var names []string
	for _, kv := range kvs {
		name, _, _ := strings.Cut(strings.TrimPrefix(kv.Key, prefix), "/")
		// Patroni has neither key. Either one is enough, so that a cluster with a lost record is listed.
		keys, err := record.NewKeys(namespace, name)
		if err == nil && (kv.Key == keys.Quorum() || kv.Key == keys.FailoverState()) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}
