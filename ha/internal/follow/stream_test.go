package follow_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/internal/follow"
	"github.com/pghad/pghad/pg"
)

// Data may be discarded only if it is damaged, has diverged, or cannot be continued.
func TestIsDataError(t *testing.T) {
	t.Parallel()
	for kind, want := range map[error]bool{
		pg.ErrCorrupt: true, pg.ErrDiverged: true, pg.ErrNoHistory: true, pg.ErrWALRemoved: true,
		pg.ErrParameter: false, pg.ErrDiskFull: false, pg.ErrPermission: false, pg.ErrPortInUse: false, pg.ErrDataInUse: false,
		pg.ErrResources: false, pg.ErrNotStarted: false, pg.ErrUnsupported: false,
	} {
		require.Equal(t, want, follow.IsDataError(fmt.Errorf("start as a standby: %w", &pg.FaultError{Kind: kind})), kind)
	}
	require.False(t, follow.IsDataError(errors.New("it has exited")))
}
