package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/daemon"
	"github.com/pghad/pghad/internal/app/local"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/warn"
)

// The results of [Inspect]. Fields may be added, but are never renamed or removed.
type (
	// View is the result of "pghad list", and encodes to the same JSON. Its Verdict indicates whether
	// clients can write, and its Health whether the cluster can survive the loss of a host.
	View = clusterview.View
	// NodeView is an element of View.Nodes.
	NodeView = clusterview.Node
	// Explanation is the result of "pghad why", and encodes to the same JSON.
	Explanation = clusterview.Explanation
)

// Target selects a cluster, either by File or by Store and Cluster. The environment is ignored.
type Target struct {
	// File is the configuration file of any node. It is needed to include the members of an embedded
	// store in the cluster's health.
	File string
	// Store replaces the store that File describes. The caller closes it.
	Store dcs.Store
	// Namespace and Cluster override the values in File. The default namespace is "service".
	Namespace, Cluster string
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
	records, err := local.ReadFromAnyEndpoint(ctx, cfg, store)
	if err != nil {
		return View{}, Explanation{}, fmt.Errorf("could not read cluster %s: %w", cfg.Cluster, err)
	}
	reading := daemon.Inspect(ctx, cfg, store, records)
	if refusal := daemon.Refusal(cfg); refusal != "" { // This host's store may not be the cluster's.
		reading.Problems = append(reading.Problems, warn.Stray.Newf("%s", refusal))
	}
	reading.Probe(ctx, "", daemon.Ping)
	if ctx.Err() != nil { // Canceled checks would be reported as failures of the cluster.
		return View{}, Explanation{}, ctx.Err()
	}
	view, why := clusterview.Build(cfg.Namespace, cfg.Cluster, reading), clusterview.Explain(cfg.Namespace, cfg.Cluster, reading)
	if view.Verdict.Code == clusterstate.Missing {
		return View{}, Explanation{}, fmt.Errorf("cluster %s does not exist in namespace %s: %w", cfg.Cluster, cfg.Namespace, dcs.ErrNotFound)
	}
	return view, why, nil
}

func (t Target) load(ctx context.Context) (*config.Config, error) {
	if t.File == "" && (t.Store == nil || t.Cluster == "") {
		return nil, configError{errors.New("invalid target: set File, or Store and Cluster")}
	}
	overrides := []config.Flag{{Name: "Target.Namespace", Key: "namespace", Text: t.Namespace}, {Name: "Target.Cluster", Key: "cluster", Text: t.Cluster}}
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
		if keys, err := record.NewKeys(namespace, name); err == nil && (kv.Key == keys.Quorum() || kv.Key == keys.FailoverState()) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}
