package ha_test

import (
	"encoding/json"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// TestManualFailoverWithoutMemberRecords covers agents whose sessions have all expired.
func TestManualFailoverWithoutMemberRecords(t *testing.T) {
	t.Parallel()
	for name, set := range map[string]func(b *bench, mode string){
		"local setting": func(b *bench, mode string) {
			for _, elector := range b.electors {
				elector.Reconfigure(ha.ElectorSettings{ManualFailover: mode == "manual"})
			}
		},
		"cluster-wide setting": func(b *bench, mode string) {
			config := record.Config{Format: stored.Format, Version: 1, Values: map[string]json.RawMessage{"failover": stored.Encode(mode)}}
			_, err := b.store.Commit(b.t.Context(), dcs.Txn{Then: []dcs.Op{{Key: b.keys.Config(), Value: stored.Encode(config)}}})
			require.NoError(b.t, err)
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			b := newBench(t, recordedABC(), map[string]pg.LSN{"b": 0x50000D8, "c": 0x5000148})
			defer b.close()
			set(b, "manual")
			b.play("b", "c")
			require.Equal(t, uint64(7), b.records().Failover.Value.ID, name)

			set(b, "automatic")
			winner, _ := b.play("b", "c")
			require.Equal(t, "c", winner, name)
		})
	}
}
