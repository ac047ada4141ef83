package stored

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/record"
)

func TestDecodeConfig(t *testing.T) {
	t.Parallel()
	const key = "/service/orders/config"
	read, err := DecodeConfig(key, []byte(`{"format":1,"version":3,"nonce":"x","changed":"2026-11-20T10:00:00Z","by":"jo@h","values":{"mode":"async"}}`))
	require.NoError(t, err)
	require.EqualValues(t, 3, read.Version)
	require.JSONEq(t, `"async"`, string(read.Values["mode"]))
	again, err := DecodeConfig(key, Encode(read))
	require.NoError(t, err)
	require.Equal(t, read, again)

	empty, err := DecodeConfig(key, nil)
	require.NoError(t, err)
	require.Zero(t, empty, "emptied")

	for text, want := range map[string]string{
		`{"format":2,"version":1}`:                   "upgrade this node",
		`{"format":1,"version":1,"tttl":5}`:          `unknown field "tttl"`,
		`{"format":1,"version":0}`:                   "invalid format 1 or version 0",
		`{"version":1}`:                              "invalid format 0 or version 1",
		`{"format":1,"version":1} {"format":1}`:      "invalid character",
		`{"format":1,"version":1,"values":["mode"]}`: "cannot unmarshal array",
		`[]`: "cannot unmarshal array",
		`{"format":1,"version":1,"values":{"mode":"async"},}`: "invalid character",
		`{"format":1,"version":-1,"values":{"mode":"async"}}`: "cannot unmarshal number -1",
	} {
		_, err := DecodeConfig(key, []byte(text))
		require.ErrorContains(t, err, want, text)
		require.ErrorContains(t, err, "record "+key+": ", text)
	}
	_, err = DecodeConfig(key, []byte(`{"format":2}`))
	require.ErrorIs(t, err, ErrNewer)
}

// TestConfigOfPatronictl verifies that keys written by patronictl edit-config do not make the
// record unreadable.
func TestConfigOfPatronictl(t *testing.T) {
	t.Parallel()
	read, err := DecodeConfig("config", []byte(`{"format":1,"version":3,"nonce":"x","changed":"2026-11-20T10:00:00Z","values":{"mode":"async"},"ttl":20,"postgresql":{"parameters":{"work_mem":"8MB"}}}`))
	require.NoError(t, err)
	require.EqualValues(t, 3, read.Version)
	require.Len(t, read.Patroni, 2)
	require.NotContains(t, string(Encode(read)), "ttl")
	alone, err := DecodeConfig("config", []byte(`{"ttl":20,"pause":true}`))
	require.NoError(t, err)
	require.Equal(t, record.Config{Pause: true, Patroni: map[string]json.RawMessage{"ttl": json.RawMessage("20")}}, alone)
}

// TestConfigPause verifies that WithPause sets the pause flag and preserves the rest of the record.
func TestConfigPause(t *testing.T) {
	t.Parallel()
	set := record.Config{Format: 1, Version: 3, Nonce: "x", Values: map[string]json.RawMessage{"mode": json.RawMessage(`"async"`)}}
	for _, before := range []record.Config{{}, set} {
		for _, on := range []bool{true, false} {
			after, err := DecodeConfig("config", EncodeWithPause(before, on))
			require.NoError(t, err)
			want := before
			want.Pause = on
			require.Equal(t, want, after)
		}
	}
	require.Empty(t, EncodeWithPause(record.Config{}, false), "the record must be readable by the oldest version")
	require.NotContains(t, string(EncodeWithPause(set, false)), "pause")
}
