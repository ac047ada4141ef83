package mutant

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

const program = `package main

const one = 1

func sum(n int) (total int) {
	defer func() { total += one }()
	return n + 1
}

func main() {
	println(sum(1))
}
`

func TestCombine(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(root, "go.mod"), []byte("module program\n"), 0o600))
	require.NoError(t, os.WriteFile(filepath.Join(root, "main.go"), []byte(program), 0o600))
	mutant := func(name string, hunks ...change) *Mutant {
		return &Mutant{Name: name, files: []filePatch{{path: "main.go", hunks: hunks}}}
	}
	doubles := mutant("doubles", change{"\treturn n + 1\n", "\treturn 2 * (n + 1)\n"})
	negates := mutant("negates", change{"\treturn n + 1\n", "\treturn -n\n"})
	quotes := mutant("quotes",
		change{"const one = 1\n", "import \"strconv\"\n\nconst one = 1\n\nfunc quote() string { return strconv.Quote(\"x\") }\n"},
		change{"\tprintln(sum(1))\n", "\tprintln(quote())\n"})

	overlay, err := Combine(t.TempDir(), root, []*Mutant{doubles, negates, quotes})
	require.NoError(t, err)
	out, err := exec.CommandContext(t.Context(), "go", "build", "-C", root, "-overlay", overlay).CombinedOutput()
	require.NoError(t, err, "%s", out)
	for m, want := range map[*Mutant]string{{}: "3\n", doubles: "5\n", negates: "0\n", quotes: "\"x\"\n"} {
		cmd := exec.CommandContext(t.Context(), filepath.Join(root, "program"))
		cmd.Env = []string{m.Env()}
		out, err := cmd.CombinedOutput()
		require.NoError(t, err)
		require.Equal(t, want, string(out), m.Name)
	}

	// Such a change cannot be switched at run time, and must not be dropped silently.
	_, err = Combine(t.TempDir(), root, []*Mutant{mutant("constant", change{"const one = 1\n", "const one = 2\n"})})
	require.ErrorContains(t, err, "const one = 1")
}
