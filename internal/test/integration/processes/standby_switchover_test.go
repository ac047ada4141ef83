package processes_test

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/prove"
)

// TestStandbySwitchover changes the standby leader through the CLI and through the REST API. No
// server may be stopped, promoted or re-cloned.
func TestStandbySwitchover(t *testing.T) {
	t.Parallel()
	prove.Only(t, "faults")
	c := start(t, "etcd", 2)
	c.configure("postgres.slots={site_b: physical}")
	site := startStandby(c, "d", "e", "f")
	site.configure("standby_cluster.slot=site_b")
	leader := site.awaitFollowing(3)
	site.resetTraces()
	for _, name := range site.Names() {
		site.servers[name] = site.postmaster(name)
	}

	out, err := site.Command(site.waitCtx(), "switchover", "--to", leader, "--yes", "-o", "json")
	require.NoError(t, err)
	require.Contains(t, out, `"changed": false`)
	to := site.other(leader)
	out, err = site.Command(site.waitCtx(), "switchover", "--to", to, "--yes")
	require.NoError(t, err)
	require.Contains(t, out, "done: "+to+" is the standby leader")
	require.Equal(t, to, site.awaitFollowing(3))

	url := ""
	site.awaitRecords("the address of an agent", func(r stored.Cluster) bool {
		published, there := r.Member(leader)
		url = published.APIURL
		return there
	})
	next := site.other(leader, to)
	request, err := http.NewRequestWithContext(site.waitCtx(), http.MethodPost, url+"/switchover",
		strings.NewReader(`{"leader": "`+to+`", "candidate": "`+next+`"}`))
	require.NoError(t, err)
	answer, err := http.DefaultClient.Do(request)
	require.NoError(t, err)
	body, err := io.ReadAll(answer.Body)
	require.NoError(t, err)
	require.NoError(t, answer.Body.Close())
	require.Equal(t, http.StatusOK, answer.StatusCode, "%s", body)
	require.Contains(t, string(body), "Successfully switched over to")
	require.Equal(t, next, site.awaitFollowing(3))

	site.requireNotCopied(site.Names()...)
	site.requireNotRestarted(site.Names()...)
	c.check("a")
	site.awaitCaughtUp(leader, c, "a")
}
