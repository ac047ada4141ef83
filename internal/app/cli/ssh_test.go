package cli

import (
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/setup"
)

func TestInstallBundlesStopsAtFirstFailure(t *testing.T) {
	t.Parallel()
	nodes := []setup.Node{{Name: "a"}, {Name: "b"}, {Name: "c"}}
	for _, unhealthy := range []error{nil, errors.New("unhealthy")} {
		var out strings.Builder
		a, dir := &app{}, t.TempDir()
		a.Out, a.Err = &out, io.Discard
		commands := []string{": >" + dir + "/a", ": >" + dir + "/b; false", ": >" + dir + "/c"}
		require.Error(t, a.installBundles(t.Context(), nodes, commands, func() error { return unhealthy }))
		require.FileExists(t, dir+"/a")
		if require.NoFileExists(t, dir+"/c"); unhealthy != nil {
			require.NoFileExists(t, dir+"/b")
		}
		_, remaining, _ := strings.Cut(out.String(), "\n")
		require.Equal(t, "  "+commands[1]+"\n  "+commands[2]+"\n", remaining)
	}
}

func TestSSHRejectsInvalidNodes(t *testing.T) {
	t.Parallel()
	for _, node := range []setup.Node{{Name: "a", Address: "-V"}, {Name: "a", Address: ";true"}, {Name: "a"}, {Name: "../a", Address: "127.0.0.1"}} {
		var usage *usageError
		require.ErrorAs(t, (&app{}).checkSSH(t.Context(), setup.Place{File: setup.DefaultFile}, t.TempDir(), []setup.Node{node}, node.Name), &usage, node)
	}
}
