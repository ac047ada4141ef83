package ha

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
)

func TestOnlyNewMembersKeepTheWaiver(t *testing.T) {
	t.Parallel()
	b, c, d := quorum.Member{Node: "b"}, quorum.Member{Node: "c"}, quorum.Member{Node: "d"}
	config := func(mode quorum.Mode, k int, members ...quorum.Member) quorum.Config {
		return quorum.Config{Mode: mode, K: k, Members: members}
	}
	recorded := config(quorum.ModeQuorum, 1, b, c)
	for name, tc := range map[string]struct {
		next  quorum.Config
		keeps bool
	}{
		"a member is added":    {config(quorum.ModeQuorum, 1, b, c, d), true},
		"a member is removed":  {config(quorum.ModeQuorum, 1, b), false},
		"a member is replaced": {config(quorum.ModeQuorum, 1, b, d), false},
		"k increases":          {config(quorum.ModeQuorum, 2, b, c), false},
		"the mode changes":     {config(quorum.ModeAsync, 1, b, c), false},
	} {
		require.Equal(t, tc.keeps, keepsPromisesValid(recorded, quorum.Step{Kind: quorum.WriteRecord, Record: tc.next}), name)
	}
}
