package config_test

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/stored"
)

func TestMerge(t *testing.T) {
	t.Parallel()
	before, err := config.DecodeRecord(record.Config{Version: 3, Values: map[string]json.RawMessage{
		"mode": json.RawMessage(`"sync"`), "postgres.parameters": json.RawMessage(`{"work_mem":"4MB","jit":"off"}`), "postgres.rejoin.attempts": json.RawMessage(`3`),
	}})
	require.NoError(t, err)
	for change, want := range map[string]string{
		`{}`:                              `{"mode":"sync","postgres.parameters":{"work_mem":"4MB","jit":"off"},"postgres.rejoin.attempts":3}`,
		`{"mode":null}`:                   `{"postgres.parameters":{"work_mem":"4MB","jit":"off"},"postgres.rejoin.attempts":3}`,
		`{"mode":"async","strict":false}`: `{"mode":"async","strict":false,"postgres.parameters":{"work_mem":"4MB","jit":"off"},"postgres.rejoin.attempts":3}`,
		`{"postgres":null}`:               `{"mode":"sync"}`,
		`{"postgres":{"rejoin":null}}`:    `{"mode":"sync","postgres.parameters":{"work_mem":"4MB","jit":"off"}}`,
		`{"postgres.parameters":null}`:    `{"mode":"sync","postgres.rejoin.attempts":3}`,
		`{"postgres":{"parameters":{"WORK_MEM":"8MB","jit":null}}}`: `{"mode":"sync","postgres.parameters":{"WORK_MEM":"8MB"},"postgres.rejoin.attempts":3}`,
		`{"postgres.parameters":{"work_mem":null,"jit":null}}`:      `{"mode":"sync","postgres.rejoin.attempts":3}`,
		`{"timing":{"ttl":"20s"}}`:                                  `{"mode":"sync","timing.ttl":"20s","postgres.parameters":{"work_mem":"4MB","jit":"off"},"postgres.rejoin.attempts":3}`,
	} {
		after, err := before.Merge("body", []byte(change))
		require.NoError(t, err, change)
		require.JSONEq(t, want, string(stored.Encode(after.Values())), change)
	}
	for change, want := range map[string]string{
		`[1]`:                     "body: is not a JSON object",
		`{"mode":"sync"} {}`:      "body: invalid JSON",
		``:                        "body: invalid JSON",
		`{"postgres":{"port":1}}`: "body: postgres.port: cannot be set cluster-wide",
		`{"loop_wait":5}`:         "body: loop_wait: is a Patroni key; set timing.observe",
		`{"postgresql":{"parameters":{"a":"b"}}}`: "body: postgresql: is a Patroni key; use postgres",
		`{"pause":true}`: "pghad maintenance enable",
		`{"mode":"sync","timing":{"ttl":{"a":1}}}`: "timing.ttl",
	} {
		_, err := before.Merge("body", []byte(change))
		require.ErrorContains(t, err, want, change)
		_, err = config.RecordOf("body", []byte(change))
		require.ErrorContains(t, err, want, change)
	}
	whole, err := config.RecordOf("body", []byte(`{"postgres":{"parameters":{"jit":"on"}},"postgres.rejoin.attempts":4}`))
	require.NoError(t, err)
	require.JSONEq(t, `{"postgres.parameters":{"jit":"on"},"postgres.rejoin.attempts":4}`, string(stored.Encode(whole.Values())))
}
