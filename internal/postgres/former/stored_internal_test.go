package former

import (
	"testing"

	"github.com/pghad/pghad/internal/test/fixtures"
)

// TestStored verifies that the files of every release decode without loss.
func TestStored(t *testing.T) {
	t.Parallel()
	fixtures.RequireDecodes[moveState](t, "former-?.json")
}
