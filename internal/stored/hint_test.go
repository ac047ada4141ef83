package stored_test

import (
	"errors"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
)

// TestUnreadableRecordErrors verifies that the error for each unreadable record names its key and
// includes a hint.
func TestUnreadableRecordErrors(t *testing.T) {
	t.Parallel()
	const newer = `{"format": 99, "k": {}}`
	keys, err := record.NewKeys("service", "main")
	require.NoError(t, err)
	all := func(c stored.Cluster) error { return errors.Join(c.Errs...) }
	one := func(c stored.Cluster) error { return errors.Join(c.Ignored...) }
	switching := func(c stored.Cluster) error { return c.SwitchoverErr }
	config := func(c stored.Cluster) error { return c.ConfigErr }
	for _, c := range []struct {
		key, value string
		where      func(stored.Cluster) error
		want       string
	}{
		{keys.Timeline(), "soon", all, "empty"},
		{keys.Timeline(), newer, all, "empty"},
		{keys.History(), "{", all, "restore its previous value"},
		{keys.History(), `[[1, 2, "r", "t", "a"]]`, all, "restore its previous value"},
		{keys.History(), newer, all, "upgrade this node"},
		{keys.Quorum(), "]", all, "pghad rebuild-records"},
		{keys.Quorum(), `{"format": 1, "version": 3, "mode": "telepathy"}`, all, "pghad rebuild-records"},
		{keys.Quorum(), newer, all, "upgrade this node"},
		{keys.FailoverState(), "\x00", all, "pghad rebuild-records"},
		{keys.FailoverState(), newer, all, "upgrade this node"},
		{keys.CurrentPromotingHost(), "a", all, "restore its previous value"},
		{keys.CurrentPromotingHost(), newer, all, "upgrade this node"},
		{keys.Status(), "{", one, "ignored"},
		{keys.Status(), newer, all, "upgrade this node"},
		{keys.ReplicsInfo(), "7", one, "ignored"},
		{keys.ReplicsInfo(), newer, all, "upgrade this node"},
		{keys.Maintenance(), "perhaps", all, "empty"},
		{keys.Maintenance(), newer, all, "empty"},
		{keys.Config(), "{", config, "keep their current configuration"},
		{keys.Config(), newer, config, "upgrade this node"},
		{keys.SwitchoverState(), "soon", switching, "request it again"},
		{keys.SwitchoverMaster(), "{", switching, "request it again"},
		{keys.SwitchoverMaster(), newer, switching, "upgrade this node"},
		{keys.Member("a"), "]", one, "until its agent rewrites the record"},
		{keys.Member("a"), newer, one, "upgrade this node"},
		{keys.QuorumMember("a"), "not a member", one, "delete the key"},
		{keys.Vote(8, "a"), "{", one, "votes again in the next election"},
		{keys.Vote(8, "a"), newer, one, "upgrade this node"},
	} {
		cluster := stored.Parse(keys, []dcs.KV{{Key: c.key, Value: []byte(c.value), Revision: 7}})
		err := c.where(cluster)
		require.ErrorContains(t, err, c.key, c.value)
		require.ErrorContains(t, err, c.want, c.value)
		require.Len(t, slices.Concat(cluster.Errs, cluster.Ignored, lone(cluster.SwitchoverErr), lone(cluster.ConfigErr)), 1, c.key)
	}
}

func lone(err error) []error {
	if err == nil {
		return nil
	}
	return []error{err}
}

// TestGarbledMemberKeepsItsRevision verifies that a node with an unreadable record is ignored, but
// can overwrite the record.
func TestGarbledMemberKeepsItsRevision(t *testing.T) {
	t.Parallel()
	keys, err := record.NewKeys("service", "main")
	require.NoError(t, err)
	key := keys.Member("a")
	cluster := stored.Parse(keys, []dcs.KV{{Key: key, Value: []byte(`{"role": "replica", "pledge": "x"}`), Revision: 7, Session: "s"}})
	_, ok := cluster.Member("a")
	require.False(t, ok)
	require.Len(t, cluster.Garbled, 1)
	require.Zero(t, cluster.Garbled[0].Value)
	require.Equal(t, dcs.Guard{Key: key, Revision: 7}, cluster.Garbled[0].Guard(key))
}
