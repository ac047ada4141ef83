package stored_test

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
)

// TestStandbyRecord verifies that a standby cluster's quorum record survives a round trip, and has
// a format that older versions reject.
func TestStandbyRecord(t *testing.T) {
	t.Parallel()
	keys, err := record.NewKeys("service", "demo")
	require.NoError(t, err)
	before := stored.Quorum{Format: stored.Format, Version: 7, Nonce: "x", Mode: quorum.ModeSync, Primary: quorum.Member{Node: "a", Incarnation: "1"}}
	next := before.Follow("y", stored.Standby{Since: "2026-01-01T00:00:00Z", By: "me"})
	parse := func(value []byte) stored.Cluster {
		return stored.Parse(keys, []dcs.KV{{Key: keys.Quorum(), Value: value, Revision: 5, Created: 5}})
	}
	now := parse(stored.Encode(next))
	require.Empty(t, now.Errs)
	require.True(t, now.Follows())
	require.Equal(t, next, now.Quorum.Value)
	require.EqualValues(t, 8, next.Version)
	require.Equal(t, quorum.ModeSync, next.Mode)
	require.Empty(t, next.D(), "no node takes part in an election")

	var head struct {
		Format int `json:"format"`
	}
	require.NoError(t, json.Unmarshal(stored.Encode(next), &head))
	require.Greater(t, head.Format, stored.Format, "an older version must reject the record")

	next.Standby = nil // format 2 without Standby is unknown
	now = parse(stored.Encode(next))
	require.Len(t, now.Errs, 1)
	require.ErrorIs(t, now.Errs[0], stored.ErrNewer)
	require.False(t, parse(stored.Encode(before)).Follows())
}
