package watch

import (
	"slices"
	"time"
)

// pairing is what the followed cluster has reported about being one of two sites.
type pairing struct {
	Other string    `json:"other"`
	Since time.Time `json:"since,omitzero"` // see Site.Since
}

// names reports whether the report is from a cluster whose other site has the given name.
func (r Report) names(cluster string) bool { return r.Site != nil && r.Site.Other == cluster }

// lacksRecords reports whether the agent has not read its store, so that a missing Site means nothing.
func (r Report) lacksRecords() bool { return len(r.Agents) == 0 }

func (w *Watcher) isOtherSite(cluster string) bool { return cluster != "" && cluster != w.cluster }

// chooseSite follows the other site once that has replaced the current one as the primary site. A
// promotion does not fence the former primary site, and terms are not comparable between clusters, so
// the later promotion wins.
func (w *Watcher) chooseSite(reports []Report) {
	own := slices.DeleteFunc(slices.Clone(reports), func(r Report) bool { return w.isOtherSite(r.Cluster) || r.lacksRecords() })
	demoted := len(own) > 0
	if demoted {
		w.site.Other = "" // unless a report below names it
	}
	for _, r := range own {
		demoted = demoted && r.Site != nil && r.Site.Standby
		if r.Site == nil {
			continue
		}
		w.site.Other = r.Site.Other
		if r.Site.Since.After(w.site.Since) {
			w.site.Since = r.Site.Since
		}
	}
	for _, r := range reports {
		// Both must name each other, because a site that was removed may be promoted for another purpose.
		isPartner := r.Cluster == w.site.Other && r.names(w.cluster)
		if isPartner && r.IsOpenPrimary() && (demoted || r.Site.Since.After(w.site.Since)) {
			w.cfg.Logger.InfoContext(w.lifetime, "following the other site", "cluster", r.Cluster)
			w.site = pairing{Other: w.cluster, Since: r.Site.Since}
			w.cluster = r.Cluster
			w.reported = Server{}
			return
		}
	}
}

// awaitsOtherSite reports whether there is another site, none of whose agents has responded yet.
func (w *Watcher) awaitsOtherSite() bool {
	for _, a := range w.agents {
		if w.isOtherSite(a.cluster) {
			return false
		}
	}
	return w.site.Other != ""
}
