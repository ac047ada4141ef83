package cli

import (
	"context"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/internal/stored"
)

// TestReinitWithoutRoom verifies that --yes alone does not discard preserved data that cannot be kept.
func TestReinitWithoutRoom(t *testing.T) {
	t.Parallel()
	discarded := false
	r := &nodeRun{send: func(_ context.Context, _ ha.Peer, _, _ string, body, _ any) error {
		if fields, _ := body.(map[string]any); fields["without_copy"] != true {
			return &api.StatusError{Status: http.StatusInsufficientStorage}
		}
		discarded = true
		return nil
	}}
	node := stored.Host{Name: "b"}
	node.Value.APIURL = "http://b"
	require.ErrorContains(t, r.reinit(t.Context(), node, nodeFlags{yes: true}), "--without-copy")
	require.False(t, discarded)
	require.NoError(t, r.reinit(t.Context(), node, nodeFlags{yes: true, withoutCopy: true}))
	require.True(t, discarded)
}
