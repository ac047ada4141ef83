package record_test

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
)

func TestTagsAreOneFlatObject(t *testing.T) {
	t.Parallel()
	all := record.Tags{NoLoadBalance: true, CloneFrom: true, ReplicateFrom: "b", Free: map[string]string{"rack": "r1", "dc": "x"}}
	text := stored.Encode(stored.Member{Tags: all})
	require.Contains(t, string(text), `"tags":{"clonefrom":true,"dc":"x","noloadbalance":true,"rack":"r1","replicatefrom":"b"}`)
	member, err := stored.Decode[stored.Member]("members/a", text)
	require.NoError(t, err)
	require.True(t, all.Equal(member.Tags))
	require.False(t, all.Equal(record.Tags{}))
	require.NotContains(t, string(stored.Encode(stored.Member{})), "tags")
}

func TestUnmarshalForeignTags(t *testing.T) {
	t.Parallel()
	var tags record.Tags
	require.NoError(t, json.Unmarshal([]byte(`{"weight": 3, "clonefrom": false, "nosync": true}`), &tags))
	require.Equal(t, record.Tags{Free: map[string]string{"weight": "3", "nosync": "true"}}, tags)
	require.ErrorContains(t, json.Unmarshal([]byte(`{"clonefrom": "yes"}`), &tags), "tag clonefrom")
	require.Error(t, json.Unmarshal([]byte(`[]`), &tags))
}

func TestTagsCheck(t *testing.T) {
	t.Parallel()
	many := map[string]string{}
	for _, c := range "abcdefghijklmnopqrstuvwxyz0123456789" {
		many[string(c)] = ""
	}
	for want, tags := range map[string]record.Tags{
		"":                              {NoLoadBalance: true, ReplicateFrom: "b", Free: map[string]string{"rack": "1"}},
		"replicatefrom: a is this node": {ReplicateFrom: "a"},
		"replicatefrom: node name":      {ReplicateFrom: "B!"},
		"tag clonefrom is reserved":     {Free: map[string]string{"clonefrom": "true"}},
		"tag nosync is reserved":        {Free: map[string]string{"nosync": "true"}},
		"tag \"\"":                      {Free: map[string]string{"": "x"}},
		"256 bytes":                     {Free: map[string]string{"x": strings.Repeat("y", 257)}},
		"too many custom tags: 36":      {Free: many},
	} {
		if err := tags.Check("a"); want == "" {
			require.NoError(t, err)
		} else {
			require.ErrorContains(t, err, want)
		}
	}
}
