package preflight

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/s3"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/replace/journal"
	"github.com/pghad/pghad/internal/app/statedir"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/object"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// storeView holds the results of the store checks at startup.
type storeView struct {
	warnings []config.Problem // risky settings
	err      error            // why the store is unavailable
	binDir   string           // binaries of the cluster's version, for a new node without bin_dir
	created  bool             // the cluster exists
	primary  pg.Upstream      // the zero value if unknown or if it is this node
	agent    bool             // an agent for this node is running on this host
	witness  bool             // the cluster has a witness
	records  stored.Cluster   // empty if the store is unavailable
}

// checkStore runs the startup checks that involve the store. If the try argument is true, it also
// tests the store operations that locks need, which takes several writes. An agent that finds its
// server already running skips these tests, because the agent must finish starting before the lease
// expires.
func checkStore(ctx context.Context, cfg *config.Config, store dcs.Store, try bool) (stored storeView, err error) {
	stored.err, err = checkCluster(ctx, cfg, store)
	if err != nil || stored.err != nil {
		return stored, err
	}
	now, err := stores.ReadRecords(ctx, cfg, store)
	if err != nil {
		stored.err = err
		return stored, nil //nolint:nilerr // the node retries
	}
	stored.records = now
	stored.created = now.Initialize.Value != ""
	stored.primary = primaryOf(cfg, now)
	stored.witness = slices.ContainsFunc(clusterstate.Nodes(now), func(node string) bool {
		return clusterstate.IsWitness(now, node)
	})
	var bucket []config.Problem
	if try {
		if bucket, err = checkBucket(ctx, cfg, store, stored.created); err != nil {
			return stored, err
		}
	}
	if member, there := now.Member(cfg.Node); there {
		stored.agent = member.Place == statedir.Place(cfg)
	}
	written := "" // Write nothing under the cluster's prefix before the cluster exists.
	if stored.created {
		written = now.Keys.Prefix() + "checks/" + cfg.Node
	}
	if try {
		stored.warnings, stored.err, err = checkSession(ctx, cfg, store, written)
	}
	if err != nil || stored.err != nil {
		return stored, err
	}
	if stored.binDir, err = binariesToJoin(cfg, now); err != nil {
		return stored, err
	}
	stored.warnings = slices.Concat(stored.warnings, bucket, checkOthers(cfg, now))
	return stored, nil
}

// checkBucket tests whether an S3 bucket provides the conditional writes that prevent two leaders.
// For an existing cluster, problems that only cost money or time are warnings.
func checkBucket(ctx context.Context, cfg *config.Config, store dcs.Store, created bool) (warnings []config.Problem, err error) {
	const key = "dcs.bucket"
	bucket, is := store.(*s3.Store)
	if !is {
		return nil, nil
	}
	switch err := bucket.Check(ctx); {
	case err == nil:
		return nil, nil
	case errors.Is(err, object.ErrVersions):
		warning := cfg.Remark(key, err.Error()+"; use a bucket without versioning or, on Amazon S3, a lifecycle rule that removes noncurrent versions after one day")
		if cfg.DCS.Endpoints == nil || created {
			return []config.Problem{warning}, nil
		}
		return nil, cfg.Problem(key, warning.Sentence)
	case errors.Is(err, object.ErrUnconditional), errors.Is(err, object.ErrNotAtomic), errors.Is(err, object.ErrTooFew) && !created:
		return nil, cfg.Problem(key, err.Error())
	default:
		return []config.Problem{cfg.Remark(key, "could not test whether the bucket is suitable as a store: "+err.Error())}, nil
	}
}

// checkSession briefly opens a store session, as a lock would. This is the only way to learn
// whether the store grants the configured TTL. If the written argument names a key, checkSession
// also writes that key to test write permission, because etcd grants sessions to any user. No node
// reads the key, and it is deleted with the session.
func checkSession(ctx context.Context, cfg *config.Config, store dcs.Store, written string) (warnings []config.Problem, storeErr, err error) {
	const key = "timing.ttl"
	requestCtx, cancel := context.WithTimeout(ctx, cfg.Timing.Request)
	defer cancel()
	session, err := store.NewSession(requestCtx, cfg.Timing.TTL)
	switch {
	case errors.Is(err, dcs.ErrInvalid):
		return nil, nil, cfg.Problem(key, fmt.Sprintf("rejected by the store: %s; lower it, or raise the limit on every store server",
			strings.TrimSuffix(err.Error(), ": "+dcs.ErrInvalid.Error())))
	case err != nil:
		return nil, err, nil // The node retries.
	}
	defer session.Close(requestCtx) //nolint:errcheck // the session expires anyway
	if written != "" {
		if _, err := store.Commit(requestCtx, dcs.Txn{Then: []dcs.Op{{Key: written, Session: session.ID()}}}); err != nil {
			return nil, err, nil // The node retries.
		}
	}
	if granted := session.TTL(); granted > cfg.Timing.TTL {
		warnings = append(warnings, cfg.Remark(key, fmt.Sprintf("%s is below the store's minimum of %s, "+
			"so the locks of a failed node expire later than configured; raise it, or lower the store's minimum", cfg.Timing.TTL, granted)))
	}
	return warnings, nil, nil
}

// checkCluster rejects data whose system identifier is not the cluster's. If the store is
// unavailable, the node performs this check later.
func checkCluster(ctx context.Context, cfg *config.Config, store dcs.Store) (storeErr, err error) {
	keys, err := record.NewKeys(cfg.Namespace, cfg.Cluster)
	if err != nil {
		return nil, cfg.Problem("cluster", err.Error())
	}
	requestCtx, cancel := context.WithTimeout(ctx, cfg.Timing.Request)
	defer cancel()
	kv, err := store.Get(requestCtx, keys.Initialize())
	if errors.Is(err, dcs.ErrNotFound) {
		return nil, nil // The cluster does not exist yet.
	}
	if err != nil {
		return err, nil // The node retries.
	}
	if cfg.Witness.Enabled {
		return nil, nil // The node compares the identifier of its WAL.
	}
	recorded := strings.TrimSpace(string(kv.Value))
	own, err := datadir.ReadSystemID(cfg.Postgres.DataDir)
	switch {
	case errors.Is(err, os.ErrNotExist) || recorded == "":
		return nil, nil // There is no data yet, or the record is empty.
	case err != nil:
		return nil, cfg.Problem("postgres.data_dir", fmt.Sprintf("%v; specify a PostgreSQL data directory or an empty directory", err))
	case own != recorded:
		if _, _, err := journal.Upgraded(ctx, cfg); err == nil {
			return nil, nil // The next start records the upgrade.
		}
		remedy := "correct the data directory or the cluster name"
		if statedir.HasState(cfg) {
			remedy += "; to change the major version of PostgreSQL, use pghad upgrade"
		}
		return nil, cfg.Problem("postgres.data_dir", fmt.Sprintf(
			"%s contains data of another cluster (system identifier %s, but cluster %s has %s); %s",
			cfg.Postgres.DataDir, own, cfg.Cluster, recorded, remedy))
	}
	return nil, nil
}

// checkOthers compares the configuration with the records of the running agents. It returns only
// warnings.
func checkOthers(cfg *config.Config, now stored.Cluster) (warnings []config.Problem) {
	ttl := record.Duration(cfg.Timing.TTL)
	for _, h := range now.Members {
		member := h.Value
		switch {
		case h.Name == cfg.Node && member.Place != "" && member.Place != statedir.Place(cfg):
			warnings = append(warnings, cfg.Remark("node", fmt.Sprintf("duplicate node name: an agent named %s is already running on %s, "+
				"so this agent will not join the cluster; choose another name, or stop the other agent", h.Name, member.Place)))
		case h.Name != cfg.Node && member.TTL != 0 && member.TTL != ttl:
			warnings = append(warnings, cfg.Remark("timing.ttl", fmt.Sprintf("is %s here but %s on %s; "+
				"this cannot lose commits, but the node with the longer TTL may be unable to stay primary during a store outage; use the same value on all nodes",
				cfg.Timing.TTL, time.Duration(member.TTL), h.Name)))
		}
	}
	return warnings
}

// toleranceWarnings returns the health warnings of an existing cluster for pghad check.
func toleranceWarnings(ctx context.Context, cfg *config.Config, store dcs.Store) (warnings []config.Problem) {
	keys, err := record.NewKeys(cfg.Namespace, cfg.Cluster)
	if err != nil {
		return nil
	}
	requestCtx, cancel := context.WithTimeout(ctx, cfg.Timing.Request)
	defer cancel()
	records, err := clusterstate.Read(requestCtx, store, keys)
	if err != nil || !records.Quorum.Exists() {
		return nil // Check reports an unavailable store.
	}
	reading := clusterview.NewReading(cfg, records)
	reading.Store = clusterview.InspectEmbeddedStore(ctx, cfg, records)
	reading.Abandoned = clusterview.Checker(cfg, store).IsAbandoned(ctx)
	for _, warning := range clusterview.Build(cfg.Namespace, cfg.Cluster, reading).Health.Warnings {
		warnings = append(warnings, cfg.Remark("", warning.Text+" ("+warning.Code+")"))
	}
	return warnings
}
