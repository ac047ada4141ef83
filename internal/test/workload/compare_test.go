package workload_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/workload"
)

func TestCompareOutages(t *testing.T) {
	t.Parallel()
	const s = time.Second
	seen := []workload.Gap{{From: 0, To: 20 * s}, {From: 21 * s, To: 60 * s}, {From: 100 * s, To: 104 * s}}
	reported := []workload.Gap{{From: 1 * s, To: 65 * s}, {From: 200 * s, To: 204 * s}}
	all := workload.CompareOutages(seen, reported)
	require.Equal(t, []workload.Comparison{{Seen: 59 * s, Reported: 64 * s}, {From: 100 * s, Seen: 4 * s}, {From: 200 * s, Reported: 4 * s}}, all)
	require.Equal(t, []bool{true, false, false}, []bool{all[0].Agrees(), all[1].Agrees(), all[2].Agrees()})
}
