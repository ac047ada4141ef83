package clients_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/agent"
	"github.com/pghad/pghad/internal/test/prove"
)

// TestInspect compares the results of agent.Inspect with the output of pghad list and pghad why.
func TestInspect(t *testing.T) {
	prove.Only(t, "applications")
	c := startCluster(t)
	c.await("equal results", func(ctx context.Context) error { // WAL positions can change in between.
		view, why, err := agent.Inspect(ctx, agent.Target{File: c.File("n2")})
		require.NoError(t, err)
		require.Len(t, view.Nodes, len(nodes))
		for command, result := range map[string]any{"list": view, "why": why} {
			var want, got any
			encoded, err := json.Marshal(result)
			require.NoError(t, err)
			require.NoError(t, json.Unmarshal(encoded, &got))
			require.NoError(t, json.Unmarshal([]byte(c.Must("n2", command, "-o", "json")), &want))
			if !reflect.DeepEqual(want, got) {
				return fmt.Errorf("pghad %s printed %v, but Inspect returned %v", command, want, got)
			}
		}
		return nil
	})

	// Without the file, the store's own client must find the members.
	target, err := agent.Open(t.Context(), c.File("n2"))
	require.NoError(t, err)
	defer target.Store.Close() //nolint:errcheck // cleanup
	target.File = ""
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	_, err = agent.WaitHealthy(ctx, target)
	require.NoError(t, err)
	require.NoError(t, c.Machine("n3").Kill(ctx))
	c.await("a warning about the member", func(ctx context.Context) error {
		if view, _, err := agent.Inspect(ctx, target); !strings.Contains(fmt.Sprint(view.Health.Warnings), "store member on n3") {
			return errors.Join(fmt.Errorf("%v", view.Health), err)
		}
		return nil
	})
}
