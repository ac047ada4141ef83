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
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/internal/test/prove"
)

// TestInspect compares the results of admin.Inspect with the output of pghad list and pghad why.
func TestInspect(t *testing.T) {
	t.Parallel()
	prove.Only(t, "applications")
	c := startCluster(t)
	target, err := agent.Open(t.Context(), c.File("n2"))
	require.NoError(t, err)
	defer target.Store.Close()                                 //nolint:errcheck // cleanup
	c.await("equal results", func(ctx context.Context) error { // WAL positions can change in between.
		view, why, err := admin.Inspect(ctx, target)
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

	// The store's own client must find the members.
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	_, err = admin.WaitHealthy(ctx, target)
	require.NoError(t, err)
	require.NoError(t, c.Machine("n3").Kill(ctx))
	c.await("a warning about the member", func(ctx context.Context) error {
		if view, _, err := admin.Inspect(ctx, target); !strings.Contains(fmt.Sprint(view.Health.Warnings), "store member on n3") {
			return errors.Join(fmt.Errorf("%v", view.Health), err)
		}
		return nil
	})
}
