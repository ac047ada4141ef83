package daemon

import (
	"context"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/etcd"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/embedded"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/healthmetrics"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// This file supplies an agent's inputs of clusterstate.Reading.Health and exports its result.

// memberCheckInterval is the interval between an agent's checks of the embedded etcd's members.
const memberCheckInterval = 10 * time.Second

// publishedSettings returns the value of record.ConfigState.Settings.
func publishedSettings(cfg *config.Config) map[string]string {
	settings := cfg.Digests()
	settings[clusterstate.SettingStrict] = strconv.FormatBool(cfg.Strict)
	if cfg.DCS.Type == config.StoreEmbedded {
		settings[clusterstate.SettingEmbedded] = "true"
	}
	if other := cfg.StandbyCluster; other.Name != "" {
		settings[clusterstate.SettingSite] = strings.Join(append([]string{other.Name}, hostsOf(other.Servers())...), " ")
	}
	return settings
}

// clusterWatch provides an agent's view of the cluster to the web UI and the metrics. It also keeps
// the agent's store client connected to the current members of the embedded etcd.
type clusterWatch struct {
	cfg      *config.Config
	store    dcs.Store
	node     interface{ Status() ha.NodeStatus }
	logger   *slog.Logger
	embedded atomic.Pointer[clusterstate.EmbeddedStore]
	members  []embedded.Info // the last list that could be read; only run uses it
	unsaved  bool            // the last attempt to save that list failed

	storeWarnings func() []pg.Warning // may be nil
}

// reading returns the records that the node read last. The status must contain records.
func (w *clusterWatch) reading(status ha.NodeStatus) clusterstate.Reading {
	reading := healthmetrics.Reading(status, time.Now())
	reading.Store = w.embedded.Load()
	if w.storeWarnings != nil {
		reading.StoreWarnings = w.storeWarnings()
	}
	return reading
}

// run checks the members of the embedded etcd until ctx is canceled.
func (w *clusterWatch) run(ctx context.Context) {
	var monitor embedded.Monitor
	defer monitor.Close()
	var endpoints []string
	for {
		interval := storePollInterval
		if records := w.node.Status().Records; records != nil {
			interval = memberCheckInterval
			if w.embedded.Load() != nil || clusterview.UsesEmbeddedStore(w.cfg, *records) {
				w.checkMembers(ctx, &monitor)
			}
		}
		if client, ok := w.store.(*etcd.Store); ok && w.embedded.Load() != nil {
			if current := w.endpoints(); !slices.Equal(current, endpoints) {
				endpoints = current
				client.SetEndpoints(endpoints)
			}
		}
		if timectx.Pause(ctx, interval) != nil {
			return
		}
	}
}

func (w *clusterWatch) hasMember() bool {
	return slices.ContainsFunc(w.members, func(m embedded.Info) bool { return m.Name() == w.cfg.Node })
}

// endpoints returns the endpoints of the embedded etcd in order of preference. A node without a
// member prefers one in its own zone, so that the loss of another zone interrupts none of its
// requests.
func (w *clusterWatch) endpoints() []string {
	endpoints := stores.EtcdEndpoints(w.cfg)
	status := w.node.Status()
	if w.hasMember() || status.Records == nil || status.Settings.Zone == "" {
		return endpoints
	}
	zoneOf := clusterstate.Zones(*status.Records)
	for _, m := range w.members {
		if i := slices.Index(endpoints, m.ClientURL()); i >= 0 && zoneOf[m.Node] == status.Settings.Zone {
			endpoints = slices.Insert(slices.Delete(endpoints, i, i+1), 0, m.ClientURL())
		}
	}
	return endpoints
}

func (w *clusterWatch) checkMembers(ctx context.Context, monitor *embedded.Monitor) {
	members, err := monitor.Members(ctx, w.cfg)
	w.embedded.Store(clusterview.EmbeddedStore(members, err))
	if err != nil {
		return
	}
	w.members = members
	if !w.hasMember() { // A member saves the list itself.
		w.saveMembers(ctx)
	}
}

// saveMembers saves the member list. It logs only the first of several consecutive failures.
func (w *clusterWatch) saveMembers(ctx context.Context) {
	err := embedded.Remember(w.cfg, w.members)
	if err != nil && !w.unsaved {
		w.logger.WarnContext(ctx, "could not save the store's member list; retrying", "error", err)
	}
	w.unsaved = err != nil
}
