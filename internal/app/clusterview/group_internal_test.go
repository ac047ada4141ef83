package clusterview

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/pg"
)

func TestManySlotsHideNothingElse(t *testing.T) {
	t.Parallel()
	var v View
	for i := range 200 {
		name := fmt.Sprintf("s%d", i)
		v.LogicalSlots = append(v.LogicalSlots, clusterstate.LogicalSlot{Name: name, Survives: i < 100})
		v.Health.Warnings = append(v.Health.Warnings, pg.Warning{Code: "logical_slot", Text: "about " + name})
	}
	v.Health.Warnings = append(v.Health.Warnings, pg.Warning{Code: "node_down", Text: "b is down"})
	var text strings.Builder
	require.NoError(t, WriteTable(&text, v))
	require.Less(t, strings.Count(text.String(), "\n"), 40)
	for _, want := range []string{"b is down", "(logical_slot): 193 more", "s100 would not survive", "186 more, of which 93 would not survive"} {
		require.Contains(t, text.String(), want)
	}
}
