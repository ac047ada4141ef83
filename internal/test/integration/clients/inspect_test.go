package clients_test

import (
	"context"
	"encoding/json"
	"fmt"
	"reflect"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/agent"
	"github.com/pghad/pghad/internal/test/prove"
)

// TestInspect compares the results of agent.Inspect with the output of pghad list and pghad why.
func TestInspect(t *testing.T) {
	prove.Only(t, "clients")
	c := startCluster(t)
	c.await("equal results", func(ctx context.Context) error { // WAL positions can change in between.
		view, why, err := agent.Inspect(ctx, agent.Target{File: c.file("n2")})
		require.NoError(t, err)
		require.Len(t, view.Nodes, len(nodes))
		for command, result := range map[string]any{"list": view, "why": why} {
			var want, got any
			encoded, err := json.Marshal(result)
			require.NoError(t, err)
			require.NoError(t, json.Unmarshal(encoded, &got))
			require.NoError(t, json.Unmarshal([]byte(c.must("n2", command, "-o", "json")), &want))
			if !reflect.DeepEqual(want, got) {
				return fmt.Errorf("pghad %s printed %v, but Inspect returned %v", command, want, got)
			}
		}
		return nil
	})
}
