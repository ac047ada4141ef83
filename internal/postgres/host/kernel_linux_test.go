package host

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestKernelRelease(t *testing.T) {
	t.Parallel()
	for release, want := range map[string]bool{
		"4.18.0-553.el8_10.x86_64": false, "5.4.0-200-generic": false, "5.8.0": true, "5.10.0-28-amd64": true, "6.1.0": true, "odd": false,
	} {
		require.Equal(t, want, isKernelSince(release, 5, 8), release)
	}
}
