package config

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// StandbyCluster identifies the source cluster of a standby cluster.
type StandbyCluster struct {
	Name  string   // the cluster at the other site; "" unless the two can swap their roles
	Hosts []string // host or host:port
	Slot  string   // optional replication slot on the source cluster
}

func standbyKeys() []Key {
	return []Key{
		{
			Name: "standby_cluster.name", scope: bundled, Cluster: true, Live: true, Note: "none",
			field: func(c *Config) any { return &c.StandbyCluster.Name },
			Doc:   "name of the cluster at the other site, whose servers are in standby_cluster.hosts; set by pghad site",
		},
		{
			Name: "standby_cluster.hosts", scope: bundled, Cluster: true, Live: true, allowString: true,
			field: func(c *Config) any { return &c.StandbyCluster.Hosts },
			Doc:   "nodes of the source cluster, as host or host:port, among which the standby leader finds the current primary (see standby.md)",
		},
		{
			Name: "standby_cluster.slot", scope: bundled, Cluster: true, Live: true, Note: "none",
			field: func(c *Config) any { return &c.StandbyCluster.Slot },
			Doc:   "physical replication slot to use on the source cluster, which must be listed in that cluster's postgres.slots; ignored with standby_cluster.name",
		},
	}
}

// Servers returns the nodes of the source cluster.
func (s StandbyCluster) Servers() []pg.Upstream {
	slot := s.Slot
	if s.Name != "" {
		slot = stored.SiteSlot
	}
	var servers []pg.Upstream
	for _, text := range s.Hosts {
		host, port, _ := splitConnect(text) // already validated
		servers = append(servers, pg.Upstream{Host: host, Port: cmp.Or(port, 5432), Slot: slot})
	}
	return servers
}

// checkStandby validates the standby_cluster section.
func (l *loader) checkStandby() {
	followed := l.config.StandbyCluster
	for _, text := range followed.Hosts {
		host, _, sentence := splitConnect(text)
		if sentence == "" {
			sentence = advertisedHostProblem(host)
		}
		if sentence != "" {
			l.at("standby_cluster.hosts", sentence)
		}
	}
	if _, err := pg.ParseSlot(followed.Slot, "physical"); err != nil && followed.Slot != "" {
		l.at("standby_cluster.slot", fmt.Sprintf("%q is not a valid slot name; use 1 to 63 characters from a-z, 0-9 and _", followed.Slot))
	}
	switch err := record.ValidName("cluster", followed.Name); {
	case followed.Name == "":
	case err != nil:
		l.at("standby_cluster.name", err.Error())
	case followed.Name == l.config.Cluster:
		l.at("standby_cluster.name", "must differ from the name of this cluster")
	}
	needsHosts := (l.config.BootstrapFrom == FromStandby || followed.Name != "") && !l.opts.Client
	if needsHosts && len(followed.Hosts) == 0 && !l.hasProblem("standby_cluster.hosts") {
		l.at("standby_cluster.hosts", "is required; list the nodes of the source cluster, for example "+strings.Join([]string{"10.0.0.11:5432", "10.0.0.12:5432"}, ", "))
	}
}
