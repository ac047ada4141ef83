package shellword_test

import (
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/shellword"
)

func TestHideScript(t *testing.T) {
	t.Parallel()
	cmd := exec.CommandContext(t.Context(), "/bin/sh", "-ec", "# LEAK\necho \"$0\" '$1'; env | grep LEAK || false; echo continued", "first")
	shellword.HideScript(cmd)
	require.NotContains(t, cmd.String(), "LEAK")
	output, err := cmd.Output()
	require.Error(t, err)
	require.Equal(t, "first $1\n", string(output))

	for _, argv := range [][]string{{"ssh", "-c", "cipher"}, {"sh", "-e", "file"}, {"sh", "-c", "-e", "true"}, {"sh", "-c"}} {
		cmd := exec.CommandContext(t.Context(), argv[0], argv[1:]...)
		shellword.HideScript(cmd)
		require.Equal(t, argv, cmd.Args)
	}
}
