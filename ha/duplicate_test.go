package ha

import (
	"errors"
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"
)

// A duplicate that forgot the owner of its name could take that name as soon as the owner's record
// expires.
func TestDuplicateRemembersTheOwnerWhileARecordIsCorrupt(t *testing.T) {
	t.Parallel()
	d := statusNode(slog.DiscardHandler).duplicate
	d.who = "another host"
	v := observation{stray: true, records: Records{Errs: []error{errors.New("corrupt")}}}
	d.detect(t.Context(), v, false)
	require.NotEmpty(t, d.nameTaken())

	v.records.Errs = nil
	d.detect(t.Context(), v, false)
	require.Empty(t, d.nameTaken(), "a proven stray does not use its name")
}
