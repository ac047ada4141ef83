package standby_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/internal/standby"
	"github.com/pghad/pghad/pg"
)

func TestChoose(t *testing.T) {
	t.Parallel()
	server := func(host string, isStandby bool, timeline pg.Timeline, flushed pg.LSN) standby.Server {
		return standby.Server{Upstream: pg.Upstream{Host: host, Port: 5432}, Remote: pg.Remote{Standby: isStandby, Lineage: pg.Lineage{Timeline: timeline}, Flushed: flushed}}
	}
	now := pg.Upstream{Host: "b", Port: 5432}
	for name, c := range map[string]struct {
		servers []standby.Server
		want    string
	}{
		"primary before more advanced standbys": {[]standby.Server{server("a", false, 3, 10), server("b", true, 3, 20)}, "a"},
		"the primary that was elected later":    {[]standby.Server{server("a", false, 3, 99), server("c", false, 4, 10)}, "c"},
		"no primary: the current upstream":      {[]standby.Server{server("a", true, 3, 20), server("b", true, 3, 10)}, "b"},
		"no primary: a newer timeline":          {[]standby.Server{server("a", true, 4, 20), server("b", true, 3, 30)}, "a"},
		"no primary: the most advanced standby": {[]standby.Server{server("a", true, 3, 20), server("c", true, 3, 30)}, "c"},
		"equals":                                {[]standby.Server{server("c", true, 3, 20), server("a", true, 3, 20)}, "a"},
	} {
		chosen, ok := standby.Choose(c.servers, now)
		require.True(t, ok, name)
		require.Equal(t, c.want, chosen.Upstream.Host, name)
	}
	_, ok := standby.Choose(nil, now)
	require.False(t, ok)
}
