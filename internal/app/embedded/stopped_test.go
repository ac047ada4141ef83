package embedded_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/embedded"
	"github.com/pghad/pghad/internal/test/prove"
)

func TestInspectStoppedMember(t *testing.T) {
	t.Parallel()
	prove.SkipIfShort(t)
	all := threeNodes(t, "http")
	a := all[0]
	value, err := embedded.ReadStopped(a, "/k")
	require.NoError(t, err)
	require.Nil(t, value, "the member has no database yet")

	stop := run(t, a)
	run(t, all[1])
	run(t, all[2])
	put(t.Context(), t, a, "first")
	put(t.Context(), t, a, "second")
	stop()
	require.Equal(t, map[string]bool{a.Node: false, all[1].Node: true, all[2].Node: true}, embedded.Probe(t.Context(), a))
	for key, want := range map[string]string{"/k": "second", "/other": ""} {
		value, err := embedded.ReadStopped(a, key)
		require.NoError(t, err)
		require.Equal(t, want, string(value))
	}
}
