package inspect

import (
	"context"
	"testing"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/storeinfo"
	"github.com/pghad/pghad/internal/timing"
	"github.com/pghad/pghad/internal/warn"
	"github.com/pghad/pghad/pg"
)

func codesOf(warnings []pg.Warning) []string {
	codes, _ := warn.Split(warnings)
	return codes
}

// ailingStore reports the given warnings.
type ailingStore struct {
	dcs.Store
	warnings []storeinfo.Warning
}

func (s *ailingStore) Health(context.Context, string) ([]storeinfo.Warning, error) {
	return s.warnings, nil
}

func TestStoreWarnings(t *testing.T) {
	t.Parallel()
	const original = "advice for an external etcd"
	store := &ailingStore{}
	checker := Checker{Store: store, Timing: timing.Timing{}.Defaults(), Clock: clock.New()}
	for _, code := range []string{"full", "size", "compaction", "corrupt", "silent x"} {
		store.warnings = append(store.warnings, storeinfo.Warning{Code: code, Text: original})
	}
	external, err := checker.Warnings(t.Context(), false)
	require.NoError(t, err)
	require.Equal(t, []string{"store_read_only", "store", "store", "store_read_only", "store_member_down"}, codesOf(external))
	require.Equal(t, original, external[0].Text)
	require.Equal(t, []string{"store", "store", "store", "store", "store_member_down"}, codesOf(StoreProblems(external, false)))
	require.Len(t, WithoutRepeatedRefusal(external), 4)

	embedded, err := checker.Warnings(t.Context(), true)
	require.NoError(t, err)
	require.Equal(t, []string{"store_read_only", "store", "store_read_only", "store_member_down"}, codesOf(embedded))
	require.NotEqual(t, original, embedded[0].Text)
	require.NotEqual(t, original, embedded[1].Text)
	require.Equal(t, []string{"store", "store", "store"}, codesOf(StoreProblems(embedded, true)))
}
