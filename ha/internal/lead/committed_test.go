package lead_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/internal/lead"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/pg"
)

func TestCommitted(t *testing.T) {
	t.Parallel()
	anyOf := func(k int, nodes ...string) quorum.Config {
		config := quorum.Config{Mode: quorum.ModeQuorum, K: k}
		for _, node := range nodes {
			config.Members = append(config.Members, quorum.Member{Node: node, Incarnation: "1"})
		}
		return config
	}
	senders := []pg.Walsender{
		{Name: "b.1", Flush: 90},
		{Name: "c.1", Flush: 70},
		{Name: "backup", Flush: 100},
		{Name: "d.1", Flush: 60},
		{Name: "d.1", Flush: 95},
		{Name: "e.1", Flush: 500},
	}
	for name, c := range map[string]struct {
		recorded, setting quorum.Config
		want              pg.LSN
	}{
		"k is 1":                     {anyOf(1, "b", "c"), anyOf(1, "b", "c"), 90},
		"k is 0":                     {anyOf(0, "b", "c"), anyOf(0), 100},
		"k is being increased":       {anyOf(1, "b", "c"), anyOf(2, "b", "c"), 70},
		"a member is being removed":  {anyOf(1, "b", "c"), anyOf(1, "c"), 70},
		"the setting was cleared":    {anyOf(2, "b", "c"), anyOf(0), 70},
		"too few are connected":      {anyOf(2, "b", "x"), anyOf(2, "b", "x"), 0},
		"a name is used twice":       {anyOf(1, "d"), anyOf(1, "d"), 60},
		"a standby claims to be far": {anyOf(1, "e"), anyOf(1, "e"), 100},
	} {
		require.Equal(t, c.want, lead.Committed(pg.Status{Flushed: 100, Sync: c.setting.Setting(), Senders: senders}, c.recorded), name)
	}
}
