package daemon

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/warn"
	"github.com/pghad/pghad/internal/watch"
)

func TestCompareSites(t *testing.T) {
	t.Parallel()
	cfg := &config.Config{Cluster: "east", StandbyCluster: config.StandbyCluster{Name: "west", Hosts: []string{"10.2.0.11:5433"}}}
	for name, c := range map[string]struct {
		site                   *watch.Site
		otherWrites, ownWrites bool
		codes                  string
	}{
		"primary site":    {&watch.Site{Other: "east", Standby: true, Streams: true, Hosts: []string{"10.2.0.11"}}, false, true, ""},
		"standby site":    {&watch.Site{Other: "east"}, true, false, ""},
		"two primaries":   {&watch.Site{Other: "east"}, true, true, "both_sites_write"},
		"no stream":       {&watch.Site{Other: "east", Standby: true}, false, true, "other_site"},
		"no archive here": {&watch.Site{Other: "east", Archives: true}, true, false, "site_incomplete"},
		"new server":      {&watch.Site{Other: "east", Hosts: []string{"10.2.0.12"}}, true, false, "other_site"},
		"removed there":   {nil, true, true, "other_site"},
	} {
		report := watch.Report{Cluster: "west", Role: watch.RoleReplica, State: watch.Open, Site: c.site}
		if c.otherWrites {
			report.Role = watch.RolePrimary
		}
		codes, _ := warn.Split(compareSites(cfg, report, c.ownWrites))
		require.Equal(t, c.codes, strings.Join(codes, " "), name)
	}
}
