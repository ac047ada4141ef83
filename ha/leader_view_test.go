package ha

import (
	"context"
	"errors"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/internal/lead"
	"github.com/pghad/pghad/pg"
)

func TestErrorsThatProveLostStorage(t *testing.T) {
	t.Parallel()
	for err, proves := range map[error]bool{
		syscall.EIO: true, syscall.EROFS: true, pg.ErrNoData: true, pg.ErrNotData: true,
		syscall.EMFILE: false, syscall.ENOSPC: false, context.DeadlineExceeded: false, nil: false,
	} {
		require.Equal(t, proves, errors.Is(markStorageLost(err), lead.ErrStorageLost), "%v", err)
	}
}
