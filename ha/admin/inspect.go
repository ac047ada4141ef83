package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/ha/view"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/inspect"
	"github.com/pghad/pghad/internal/pgping"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/storeinfo"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/internal/timing"
	"github.com/pghad/pghad/internal/warn"
)

const (
	defaultNamespace = "service"

	// A store client moves to another server after a failure, so a read is worth repeating. The pause
	// lets a new client connect to the other servers.
	readAttempts = 3
	readPause    = 500 * time.Millisecond
)

// Target selects the cluster for [Inspect] and [WaitHealthy], or the clusters for [Watch].
type Target struct {
	// Store is required, and the caller closes it. With a client of dcs/memory, such as one of a
	// hatest.Fixture, no PostgreSQL server is contacted.
	Store dcs.Store
	// Namespace is "service" by default.
	Namespace string
	// Cluster is required, except that Watch selects all clusters in the namespace if it is empty.
	Cluster string
	// Clock dates the views and measures the store's timeouts. The default is the real clock.
	Clock clock.Clock
}

// withDefaults validates the target, except for its Cluster.
func (t Target) withDefaults() (Target, error) {
	t.Namespace = cmp.Or(t.Namespace, defaultNamespace)
	if t.Clock == nil {
		t.Clock = clock.New()
	}
	if t.Store == nil {
		return t, invalidTarget(errors.New("a store is required"))
	}
	if err := record.ValidName("namespace", t.Namespace); err != nil {
		return t, invalidTarget(err)
	}
	return t, nil
}

func invalidTarget(err error) error {
	return fmt.Errorf("invalid target: %w: %w", err, dcs.ErrInvalid)
}

func namespacePrefix(namespace string) string { return "/" + namespace + "/" }

// Clusters returns the sorted names of the clusters in a namespace of the store. The default
// namespace is "service". Clusters that have not been initialized, and those of Patroni, are omitted.
// While the store is unreachable, Clusters may wait until ctx is done.
func Clusters(ctx context.Context, store dcs.Store, namespace string) ([]string, error) {
	target, err := Target{Store: store, Namespace: namespace}.withDefaults()
	if err != nil {
		return nil, err
	}
	kvs, err := store.List(ctx, namespacePrefix(target.Namespace))
	if err != nil {
		return nil, fmt.Errorf("could not list the clusters in namespace %s: %w", target.Namespace, err)
	}
	var names []string
	for name := range byCluster(target.Namespace, kvs) {
		names = append(names, name)
	}
	slices.Sort(names)
	return names, nil
}

// byCluster splits the sorted keys of a namespace into the keys of each initialized cluster.
func byCluster(namespace string, kvs []dcs.KV) iter.Seq2[string, []dcs.KV] {
	prefix := namespacePrefix(namespace)
	return func(yield func(string, []dcs.KV) bool) {
		for rest := kvs; len(rest) > 0; {
			name, _, _ := strings.Cut(strings.TrimPrefix(rest[0].Key, prefix), "/")
			folder := prefix + name + "/"
			end := 1
			for end < len(rest) && strings.HasPrefix(rest[0].Key, folder) && strings.HasPrefix(rest[end].Key, folder) {
				end++
			}
			own := rest[:end]
			rest = rest[end:]
			if isInitialized(namespace, name, own) && !yield(name, own) {
				return
			}
		}
	}
}

// isInitialized reports whether the keys are those of a pghad cluster.
func isInitialized(namespace, cluster string, kvs []dcs.KV) bool {
	keys, err := record.NewKeys(namespace, cluster)
	if err != nil {
		return false
	}
	// Patroni has neither key. Either one is enough, so that a cluster with a lost record is listed.
	marks := []string{keys.Quorum(), keys.FailoverState()}
	return slices.ContainsFunc(kvs, func(kv dcs.KV) bool { return slices.Contains(marks, kv.Key) })
}

// Inspect returns what "pghad list" and "pghad why" show, and its results encode to the same JSON.
// Like those commands, it reads the store, checks the store's health and checks that the PostgreSQL
// servers respond. It needs no running agent, and opens no further connection to a store server that
// the client is connected to. Most tools need only these fields:
//
//	Verdict.Code     view.Accepting if clients can write
//	Health.Healthy   whether the cluster can survive the loss of a host
//	Health.Warnings  the reasons if it cannot, each with a code
//	Leader, Nodes    the primary's name, and the state of every node
//
// The error matches [dcs.ErrNotFound] if the cluster does not exist, and [dcs.ErrInvalid] if the
// target is invalid.
func Inspect(ctx context.Context, target Target) (view.View, view.Explanation, error) {
	reading, err := target.inspect(ctx)
	if err != nil {
		return view.View{}, view.Explanation{}, err
	}
	namespace := cmp.Or(target.Namespace, defaultNamespace)
	return inspect.View(namespace, target.Cluster, reading), inspect.Explain(namespace, target.Cluster, reading), nil
}

func (t Target) inspect(ctx context.Context) (clusterstate.Reading, error) {
	t, err := t.withDefaults()
	if err != nil {
		return clusterstate.Reading{}, err
	}
	keys, err := record.NewKeys(t.Namespace, t.Cluster)
	if err != nil {
		return clusterstate.Reading{}, invalidTarget(err)
	}
	checker := inspect.Checker{Store: t.Store, Keys: keys, Timing: timing.Timing{}.Defaults(), Clock: t.Clock}
	records, err := t.read(ctx, keys, checker.Timing.Request)
	if err != nil {
		return clusterstate.Reading{}, fmt.Errorf("could not read cluster %s: %w", t.Cluster, err)
	}
	reading := t.newReading(records)
	if reading.Judge().Code == clusterstate.Missing {
		return reading, fmt.Errorf("cluster %s does not exist in namespace %s: %w", t.Cluster, t.Namespace, dcs.ErrNotFound)
	}
	reading.Store = checker.Members(ctx, records)
	checker.Check(ctx, &reading)
	if _, simulated := t.Store.(storeinfo.Simulated); !simulated {
		reading.Probe(ctx, "", inspect.WithTimeout(pgping.Ping))
	}
	return reading, ctx.Err() // Canceled checks would be reported as failures of the cluster.
}

func (t Target) newReading(records stored.Cluster) clusterstate.Reading {
	return inspect.NewReading(records, t.Clock.Now(), clusterstate.DefaultMaxLag)
}

// read reads the records of a cluster. The timeout applies to each attempt.
func (t Target) read(ctx context.Context, keys record.Keys, timeout time.Duration) (stored.Cluster, error) {
	for attempt := 1; ; attempt++ {
		requestCtx, cancel := timectx.With(ctx, t.Clock, timeout, "reading the records")
		records, err := clusterstate.Read(requestCtx, t.Store, keys)
		unavailable := err != nil && (requestCtx.Err() != nil || errors.Is(err, dcs.ErrUnavailable))
		cancel()
		if !unavailable || attempt == readAttempts || timectx.Sleep(ctx, t.Clock, readPause) != nil {
			return records, err
		}
	}
}

// WaitHealthy inspects a cluster once a second until it can survive the loss of any one host. It keeps
// waiting while the store is unavailable or the cluster does not exist. If ctx ends first, it returns the
// last view, and an error that wraps the cause of ctx and names what was missing.
func WaitHealthy(ctx context.Context, target Target) (last view.View, _ error) {
	target, err := target.withDefaults()
	if err != nil {
		return last, err
	}
	var missing error
	for {
		now, _, err := Inspect(ctx, target)
		switch {
		case now.Health.Healthy, errors.Is(err, dcs.ErrInvalid), errors.Is(err, dcs.ErrClosed):
			return now, err
		case err == nil:
			_, texts := warn.Split(now.Health.Warnings)
			last = now
			missing = errors.New(strings.Join(texts, "; "))
		case ctx.Err() == nil || missing == nil:
			missing = err
		}
		if timectx.Sleep(ctx, target.Clock, time.Second) != nil {
			return last, fmt.Errorf("the cluster did not become healthy: %w: %w", context.Cause(ctx), missing)
		}
	}
}
