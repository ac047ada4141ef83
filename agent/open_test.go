package agent

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOpenWithoutFile(t *testing.T) {
	t.Parallel()
	for _, file := range []string{"", t.TempDir() + "/missing"} {
		_, err := Open(t.Context(), file)
		require.ErrorIs(t, err, ErrConfig)
	}
}
