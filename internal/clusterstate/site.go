package clusterstate

import (
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/warn"
)

// OtherSite returns the name and the hosts of the cluster with which this one can swap roles. The name
// is "" if there is none.
func OtherSite(now stored.Cluster) (name string, hosts []string) {
	for _, h := range now.Members {
		if fields := strings.Fields(settingsOf(h.Value)[SettingSite]); len(fields) > 0 {
			return fields[0], fields[1:]
		}
	}
	return "", nil
}

// ServerHosts returns the hosts of the running database servers.
func ServerHosts(now stored.Cluster) []string {
	hosts := []string{}
	for _, h := range now.Members {
		if host, _, err := h.Value.Address(); err == nil && !h.Value.Witness {
			hosts = append(hosts, host)
		}
	}
	return hosts
}

// Archives reports whether any running node has an archive command.
func Archives(now stored.Cluster) bool {
	return slices.ContainsFunc(now.Members, func(h stored.Host) bool { return settingsOf(h.Value)["postgres.archive.command"] != "" })
}

// checkSite adds the warnings of a cluster that is one of two sites, and reports whether the cluster can
// be healthy. A switch must not silently leave production with less than it had.
func (r Reading) checkSite(h *Health, leader string) (sound bool) {
	other, _ := OtherSite(r.Cluster)
	if other == "" || leader == "" {
		return true
	}
	info, _ := r.Member(leader)
	for _, code := range []warn.Code{warn.OtherSite, warn.SiteIncomplete, warn.BothSitesWrite} {
		if text := warningOf(info, code); text != "" { // The leader's agent has asked the other site.
			warnf(h, code, "%s", text)
		}
	}
	status := r.Status.Value
	switch {
	case !r.Follows():
		if status.Slots[stored.SiteSlot] == 0 {
			warnf(h, warn.SiteIncomplete, "%s keeps no WAL for site %s, because the slot %s is missing; see that node's log", leader, other, stored.SiteSlot)
		}
		if info.ArchiveProblem != "" {
			warnf(h, warn.SiteIncomplete, "this is the primary site, but it cannot archive")
		}
		if warningOf(info, warn.AppPassword) != "" {
			warnf(h, warn.SiteIncomplete, "this is the primary site, but pghad dsn prints a wrong password")
		}
	case status.Source == nil || !status.Source.Streams:
		warnf(h, warn.SiteIncomplete, "this site is not receiving WAL from site %s; see pghad why", other)
	case !status.Source.Primary:
		warnf(h, warn.SiteIncomplete, "neither this site nor site %s has a primary; if that one was demoted, run pghad promote-cluster", other)
	}
	for _, w := range h.Warnings {
		if code := warn.Code(w.Code); code == warn.SiteIncomplete || code == warn.BothSitesWrite {
			return false
		}
	}
	return true
}
