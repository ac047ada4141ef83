package operation_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/hatest"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/operation"
	"github.com/pghad/pghad/internal/stored"
)

func TestRecordDeparture(t *testing.T) {
	t.Parallel()
	f := hatest.NewFixture(hatest.FixtureConfig{})
	defer f.Close()
	store, before := f.Store.Client("operator"), f.Records().Quorum.Value
	operator, err := operation.NewClient(operation.Config{Store: store, Keys: f.Keys, Clock: f.Clock})
	require.NoError(t, err)
	require.ErrorIs(t, operator.RecordDeparture(t.Context(), before.Primary), operation.ErrRefused, "maintenance mode is off")
	_, err = store.Commit(t.Context(), dcs.Txn{Then: []dcs.Op{{Key: f.Keys.Maintenance(), Value: []byte(record.MaintenanceOn)}}})
	require.NoError(t, err)
	require.ErrorIs(t, operator.RecordDeparture(t.Context(), before.Members[0]), operation.ErrRefused)
	for range 2 {
		require.NoError(t, operator.RecordDeparture(t.Context(), before.Primary))
	}
	after := f.Records()
	require.Equal(t, "a", after.Departed)
	require.Empty(t, after.Quorum.Value.Members)
	require.ErrorIs(t, after.Errs[0], stored.ErrNewer)
}
