package pgctl

import (
	"testing"

	"github.com/pghad/pghad/internal/test/fixtures"
	"github.com/pghad/pghad/pg/pgctl/internal/walstore"
)

// TestStored verifies that the files of every release decode without loss.
func TestStored(t *testing.T) {
	t.Parallel()
	fixtures.RequireDecodes[identity](t, "identity.json")
	fixtures.RequireDecodes[attempts](t, "attempts.json")
	fixtures.RequireDecodes[placeholders](t, "placeholders.json")
	fixtures.RequireDecodes[walstore.State](t, "witness.json")
}
