package lead_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/internal/lead"
	"github.com/pghad/pghad/pg"
)

func TestFailoverIsFutile(t *testing.T) {
	t.Parallel()
	hangs, refuses := pg.SessionFailure{Code: pg.SessionTimeout}, pg.SessionFailure{Code: "28000"}
	sound, lagging := lead.ReplicaSessions{MayWin: true, Replayed: 9}, lead.ReplicaSessions{MayWin: true, Replayed: 1}
	hanging := lead.ReplicaSessions{MayWin: true, Replayed: 9, Failure: hangs}
	for name, c := range map[string]struct {
		own      pg.SessionFailure
		replicas []lead.ReplicaSessions
		futile   bool
	}{
		"no failure":                        {pg.SessionFailure{}, []lead.ReplicaSessions{sound}, false},
		"all fail alike":                    {hangs, []lead.ReplicaSessions{hanging, hanging}, true},
		"a candidate is sound":              {hangs, []lead.ReplicaSessions{hanging, sound}, false},
		"only a witness is sound":           {hangs, []lead.ReplicaSessions{hanging, {Replayed: 9}}, true},
		"a candidate lacks the cause":       {hangs, []lead.ReplicaSessions{hanging, lagging}, true},
		"all candidates lag":                {hangs, []lead.ReplicaSessions{lagging}, false},
		"the candidates fail differently":   {refuses, []lead.ReplicaSessions{hanging}, false},
		"a restart may cure a lone server":  {hangs, nil, false},
		"a lone server would refuse anyway": {refuses, nil, true},
	} {
		require.Equal(t, c.futile, lead.FailoverIsFutile(c.own, 5, c.replicas), name)
	}
}
