package repo

import (
	"go/parser"
	"go/token"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestPublicPackagesHaveATier verifies that every public library package is either recommended by
// the root package, or describes itself as low-level and links to a recommended package.
func TestPublicPackagesHaveATier(t *testing.T) {
	t.Parallel()
	comments := map[string]string{}
	for _, p := range list(t, "linux") {
		if p.Name != "main" && !strings.Contains(p.ImportPath+"/", "/internal/") && !matches([]string{"./examples/..."}, p.ImportPath) {
			comments[p.ImportPath] = packageComment(t, p)
		}
	}
	firstTier, _, found := strings.Cut(comments[module], "# Low-level packages")
	require.True(t, found, "doc.go has no heading that ends the recommended packages")
	delete(comments, module)
	require.NotEmpty(t, comments)
	recommended := func(path string) bool { return strings.Contains(firstTier, "["+path+"]") }

	const sentence = "This low-level package stays compatible, but most programs need only "
	lowLevel := regexp.MustCompile(sentence + `[^.\[]*\[(\S+)\]\.`)
	for path, comment := range comments {
		switch match := lowLevel.FindStringSubmatch(comment); {
		case match == nil && !recommended(path):
			t.Errorf("%s: recommend it in doc.go, or add %q to its package comment", path, sentence+"[PACKAGE].")
		case match != nil && recommended(path):
			t.Errorf("%s describes itself as low-level, but doc.go recommends it", path)
		case match != nil && !recommended(match[1]):
			t.Errorf("%s refers its users to %s, which doc.go does not recommend", path, match[1])
		}
	}
}

// packageComment returns the comment of a package as a single line.
func packageComment(t *testing.T, p listed) string {
	t.Helper()
	var words []string
	for _, name := range p.GoFiles {
		file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(p.Dir, name), nil, parser.PackageClauseOnly|parser.ParseComments)
		require.NoError(t, err)
		words = append(words, strings.Fields(file.Doc.Text())...)
	}
	return strings.Join(words, " ")
}
