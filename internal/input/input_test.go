package input_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/input"
)

// endless is a reader that never reaches the end of its input.
type endless struct{}

func (endless) Read(p []byte) (int, error) { return len(p), nil }

func TestReadStopsAtTheLimit(t *testing.T) {
	t.Parallel()
	_, err := input.Read(endless{})
	require.ErrorIs(t, err, input.ErrSize)
	data, err := input.Read(strings.NewReader(strings.Repeat("#", input.MaxSize)))
	require.NoError(t, err)
	require.Len(t, data, input.MaxSize)
}
