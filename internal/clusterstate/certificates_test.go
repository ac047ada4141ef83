package clusterstate_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
)

func hostWith(name string, c *record.NodeCertificate) stored.Host {
	host := stored.Host{Name: name}
	host.Value.Config = &record.ConfigState{Certificate: c}
	return host
}

func TestRevocations(t *testing.T) {
	t.Parallel()
	type times = map[string]time.Time
	first := time.Date(2027, time.January, 1, 0, 0, 0, 0, time.UTC)
	second, now := first.Add(time.Hour), first.Add(2*time.Hour)
	uses := func(host, node string, issued time.Time) stored.Host {
		return hostWith(host, &record.NodeCertificate{Node: node, Issued: issued})
	}
	for name, c := range map[string]struct {
		members                []stored.Host
		removed, stored, known times
		want                   times
	}{
		"certificate of an earlier release": {members: []stored.Host{uses("a", "a", time.Time{})}, want: times{}},
		"agent of an earlier release":       {members: []stored.Host{{Name: "a"}}, want: times{}},
		"successor in use":                  {members: []stored.Host{uses("a", "a", second)}, stored: times{"a": first}, want: times{"a": second}},
		"predecessor in use elsewhere":      {members: []stored.Host{uses("a", "a", second), uses("b", "a", first)}, want: times{"a": first}},
		"revoked certificate returns":       {members: []stored.Host{uses("a", "a", first)}, stored: times{"a": second}, want: times{"a": second}},
		"store was restored":                {stored: times{"a": first}, known: times{"a": second, "b": first}, want: times{"a": second, "b": first}},
		"removed earlier":                   {removed: times{"a": second}, want: times{"a": second.Add(time.Second)}},
		"removal in progress":               {removed: times{"a": now.Add(-time.Minute)}, want: times{}},
		"removed and running again":         {members: []stored.Host{{Name: "a"}}, removed: times{"a": second}, want: times{}},
		"removed, but in use elsewhere":     {members: []stored.Host{uses("b", "a", time.Time{})}, removed: times{"a": second}, want: times{}},
	} {
		records := stored.Cluster{Members: c.members, RemovedAt: c.removed}
		for node := range c.removed {
			records.Removals = append(records.Removals, node)
		}
		records.Certificates.Value.RevokedBefore = c.stored
		require.Equal(t, c.want, clusterstate.Revocations(records, certs.Revocations{Before: c.known}, now).Before, name)
	}
}

func TestCAHosts(t *testing.T) {
	t.Parallel()
	records := stored.Cluster{Members: []stored.Host{
		hostWith("copy", &record.NodeCertificate{CAKey: true}),
		hostWith("deleted", &record.NodeCertificate{}),
	}}
	records.Certificates.Value.CAHosts = []string{"deleted", "down"}
	require.Equal(t, []string{"copy", "down"}, clusterstate.CAHosts(records))
}
