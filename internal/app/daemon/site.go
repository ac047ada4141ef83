package daemon

import (
	"context"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/warn"
	"github.com/pghad/pghad/internal/watch"
	"github.com/pghad/pghad/pg"
)

// siteInterval is the interval at which an agent queries the other site.
const siteInterval = 5 * time.Second

// siteWatch follows the cluster at the other site. The two share no store, so this is the only way to
// learn its role, its servers and the certificates that it has revoked.
type siteWatch struct {
	settings *settings
	peers    *peerAPI
	last     atomic.Pointer[watch.Report] // the last report with a Site
}

func hostsOf(servers []pg.Upstream) (hosts []string) {
	for _, server := range servers {
		hosts = append(hosts, server.Host)
	}
	return hosts
}

// warnings is the fetch function of a warningSource.
func (w *siteWatch) warnings(ctx context.Context) ([]pg.Warning, error) {
	cfg := w.settings.current.Load()
	other := cfg.StandbyCluster
	if other.Name == "" || w.peers == nil || cfg.Witness.Enabled { // A witness learns the revocations from the store.
		return nil, nil
	}
	wasPrimary := w.isPrimary()
	report, err := localnode.AskOtherSite(ctx, w.peers.Client, other.Name, watch.URLsLike(w.peers.URL(), hostsOf(other.Servers())))
	if err != nil {
		return warn.OtherSite.Each(err.Error()), nil
	}
	if report.Site != nil {
		w.last.Store(&report)
	}
	// The sites may have swapped their roles during the query.
	warnings := compareSites(cfg, report, wasPrimary && w.isPrimary())
	if report.IsOpenPrimary() && w.hasOutdatedPassword(ctx, cfg) {
		warnings = append(warnings, warn.SiteIncomplete.Newf("site %s has changed the replication password; %s", other.Name, importHint))
	}
	return warnings, nil
}

const importHint = "run pghad site export there, and pghad site import here"

// hasOutdatedPassword reports whether this node is the standby leader, and the other site rejects its
// configured password. Its stream continues, but a promotion would give the role the old password again.
func (w *siteWatch) hasOutdatedPassword(ctx context.Context, cfg *config.Config) bool {
	if records := w.settings.status().Records; records == nil || records.StandbyLeader.Holder != cfg.Node {
		return false
	}
	_, err := localnode.FindSource(ctx, cfg)
	return client.SQLState(err) == client.InvalidPassword
}

func (w *siteWatch) isPrimary() bool {
	server := w.settings.status().Server
	return server.IsPrimary() && server.GateOpen
}

// compareSites returns the problems that a report from the other site reveals.
func compareSites(cfg *config.Config, other watch.Report, isPrimary bool) (warnings []pg.Warning) {
	name := other.Cluster
	site := other.Site
	if site == nil || site.Other != cfg.Cluster {
		return []pg.Warning{warn.OtherSite.Newf("cluster %s does not name this cluster as its other site, or cannot read its store", name)}
	}
	if isPrimary && other.IsOpenPrimary() {
		warnings = append(warnings, warn.BothSitesWrite.Newf("site %s accepts writes too; run pghad demote-cluster at the site whose commits may be discarded", name))
	}
	if site.Archives && cfg.Postgres.Archive.Command == "" {
		warnings = append(warnings, warn.SiteIncomplete.Newf("site %s has an archive command, but this site has none; %s", name, importHint))
	}
	listed := hostsOf(cfg.StandbyCluster.Servers())
	missing := slices.DeleteFunc(slices.Clone(site.Hosts), func(host string) bool { return slices.Contains(listed, host) })
	switch {
	case len(missing) > 0:
		warnings = append(warnings, warn.OtherSite.Newf("standby_cluster.hosts lacks %s of site %s; %s", strings.Join(missing, ", "), name, importHint))
	case isPrimary && site.Standby && !site.Streams:
		warnings = append(warnings, warn.OtherSite.Newf("site %s is not receiving WAL; run pghad why there", name))
	}
	return warnings
}

// revocations returns those that the other site has reported last. Its nodes can log in here, so a
// node that it has removed must lose that access too.
func (w *siteWatch) revocations() certs.Revocations {
	report := w.last.Load()
	if report == nil {
		return certs.Revocations{}
	}
	return certs.Revocations{Cluster: report.Cluster, Before: report.Site.RevokedBefore}
}

// isFromRunningNode is like isFromOwner for the nodes of the other site, whose names are not known.
func (w *siteWatch) isFromRunningNode(subject, from string) bool {
	report := w.last.Load()
	source, err := netip.ParseAddr(from)
	if report == nil || err != nil || !isOfCluster(subject, report.Cluster) {
		return false
	}
	return slices.Contains(report.Site.Hosts, source.Unmap().String())
}

// isOfCluster reports whether client_dn in pg_stat_ssl belongs to a node of the cluster.
func isOfCluster(subject, cluster string) bool { return strings.HasPrefix(subject, "/O="+cluster+"/") }
