package preflight

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestPermissionHint verifies that the hint suggests chown for a directory owned by root, and
// otherwise suggests running as the owner.
func TestPermissionHint(t *testing.T) {
	t.Parallel()
	const other = 54321
	require.Equal(t, "change its owner to the PostgreSQL user: chown -R 54321: /", permissionHint("/", other))
	dir := t.TempDir()
	if err := os.Chown(dir, other, other); err != nil {
		t.Skip("changing the owner requires root")
	}
	require.Equal(t, "it is owned by 54321; run pghad as that user", permissionHint(dir, other+1))
}
