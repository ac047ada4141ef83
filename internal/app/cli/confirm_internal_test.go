package cli

import (
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOnlyNoDiscardsLongWork(t *testing.T) {
	t.Parallel()
	for input, confirmed := range map[string]bool{"y\n\nn\n YES\n": true, "y\nno\nyes\n": false, "y\n": false} {
		var a app
		a.In, a.Err = strings.NewReader(input), io.Discard
		require.Equal(t, confirmed, a.confirmOrDiscard(t.Context(), "Restore?") == nil, input)
		a.In = strings.NewReader(input)
		require.Error(t, a.confirm(t.Context(), "Restore?"), input)
	}
}
