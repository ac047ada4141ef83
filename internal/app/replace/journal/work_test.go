package journal_test

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/replace/journal"
	"github.com/pghad/pghad/internal/postgres/pitr"
	"github.com/pghad/pghad/internal/test/fixtures"
)

// TestWorkFile verifies that each operation is recognized in the flat object of the earlier releases, and
// is written with the same keys.
func TestWorkFile(t *testing.T) {
	t.Parallel()
	backup := pitr.Backup{Target: "name", Value: "before"}
	for fields, want := range map[string]journal.Operation{
		`"upgraded"}, "made": "/m", "shared": true, "ended": "0/8", "unchanged": true, "damaged": true, "needs_reuse": true`: &journal.Upgrade{
			Made: "/m", Shared: true, Ended: 8, Unchanged: true, Damaged: true, NeedsReuse: true,
		},
		`"upgraded"}, "here": true`: &journal.ManualUpgrade{},
		`"restored"}, "backup": {"Target": "name", "Value": "before"}, "empty": true`: &journal.Restore{Backup: backup, Empty: true},
		`"restored"}, "backup": {"Target": "name", "Value": "before"}, "made": "/m"`:  &journal.StagedRestore{Backup: backup, Made: "/m"},
		`"taken-back"}, "back": 2, "undoes_restore": true`:                            &journal.Undo{Back: 2, UndoesRestore: true},
		`"taken-back"}`: &journal.Undo{},
	} {
		data := []byte(`{"phase": "placing", "number": 3, "abandoned": true, "replacement": {"cause": ` + fields + `}`)
		var work journal.Work
		require.NoError(t, json.Unmarshal(data, &work))
		require.Equal(t, want, work.Operation)
		fixtures.RequireWhole(t, data, work)
	}
	require.Error(t, json.Unmarshal([]byte(`{"replacement": {"cause": "other"}}`), new(journal.Work)))
}
