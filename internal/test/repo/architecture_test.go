package repo

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestFailoverTrace verifies the trace in ARCHITECTURE.md. Each of its bullets starts with a file,
// and every other code span in the bullet must be a function that the file declares.
func TestFailoverTrace(t *testing.T) {
	t.Parallel()
	top := root(t)
	trace := architectureText(t, top, "\n## A failover through the code\n", "\n## ")
	// A bullet continues on the following indented lines, up to the next bullet or step.
	bullets := regexp.MustCompile(`(?m)^ *- .*(\n +[^- ].*)*`).FindAllString(trace, -1)
	require.NotEmpty(t, bullets)
	for _, bullet := range bullets {
		spans := codeSpans(bullet)
		require.GreaterOrEqual(t, len(spans), 2, "the bullet must name a file and a function: %s", bullet)
		declared := declaredFunctions(t, filepath.Join(top, spans[0]))
		for _, name := range spans[1:] {
			if !slices.Contains(declared, name) {
				t.Errorf("ARCHITECTURE.md names %s, which %s does not declare", name, spans[0])
			}
		}
	}
}

// TestLayers verifies the table of layers in ARCHITECTURE.md: its packages exist, none of them
// imports one from a higher layer, and it includes every package of ha except the simulator.
func TestLayers(t *testing.T) {
	t.Parallel()
	packages := list(t, "linux")
	var layers [][]string // the patterns of each layer, from the top down
	for row := range strings.Lines(architectureText(t, root(t), "| Layer | Packages | Responsibility |\n|---|---|---|\n", "\n\n")) {
		cells := strings.Split(row, "|")
		if strings.TrimSpace(cells[1]) != "" {
			layers = append(layers, nil)
		}
		for _, name := range codeSpans(cells[2]) {
			pattern := "./" + name
			if !slices.ContainsFunc(packages, func(p listed) bool { return matches([]string{pattern}, p.ImportPath) }) {
				t.Errorf("ARCHITECTURE.md lists %s, which does not exist", name)
			}
			layers[len(layers)-1] = append(layers[len(layers)-1], pattern)
		}
	}
	layerOf := func(path string) int {
		return slices.IndexFunc(layers, func(patterns []string) bool { return matches(patterns, path) })
	}
	for _, p := range packages {
		own := layerOf(p.ImportPath)
		if own < 0 && matches([]string{"./ha/..."}, p.ImportPath) && !matches(testSuite, p.ImportPath) {
			t.Errorf("%s has no layer in ARCHITECTURE.md", p.ImportPath)
		}
		for _, imported := range p.Imports {
			if other := layerOf(imported); other >= 0 && other < own {
				t.Errorf("%s imports %s, which is in a higher layer in ARCHITECTURE.md", p.ImportPath, imported)
			}
		}
	}
}

// architectureText returns the text of ARCHITECTURE.md between start and the next end.
func architectureText(t *testing.T, top, start, end string) string {
	t.Helper()
	page, err := os.ReadFile(filepath.Join(top, "ARCHITECTURE.md"))
	require.NoError(t, err)
	_, text, found := strings.Cut(string(page), start)
	require.True(t, found, "ARCHITECTURE.md does not contain %q", start)
	text, _, _ = strings.Cut(text, end)
	return text
}

// codeSpans returns the contents of the code spans in Markdown text.
func codeSpans(text string) []string {
	var spans []string
	for i, part := range strings.Split(text, "`") {
		if i%2 == 1 {
			spans = append(spans, part)
		}
	}
	return spans
}

// declaredFunctions returns the functions of a Go file, with methods in the form Type.Method.
func declaredFunctions(t *testing.T, path string) []string {
	t.Helper()
	file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
	require.NoError(t, err)
	var names []string
	for _, decl := range file.Decls {
		function, ok := decl.(*ast.FuncDecl)
		if !ok {
			continue
		}
		name := function.Name.Name
		if function.Recv != nil {
			name = strings.TrimPrefix(types.ExprString(function.Recv.List[0].Type), "*") + "." + name
		}
		names = append(names, name)
	}
	return names
}
