package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
)

// released is the source of the first version of a library.
const released = `package lib

import "io"

const Limit = 10
const Suffix = ".old"

type Size uint64

func Removed()          {}
func Changed(n int) int { return n }
func Generic[T any](v T) (T, error) { return v, nil }

var ErrGone error

// Store is what users implement, Sealed what they cannot.
type Store interface{ Get(key string) ([]byte, error) }
type Sealed interface {
	Get() int
	sealed()
}

type Lock struct{ Name string }

func (Lock) Key() string                   { return "" }
func (*Lock) Release(w io.Writer, n ...int) {}

type List[T any] struct{ All []T }

func (l *List[V]) Add(v V) { l.All = append(l.All, v) }
`

// change returns the released source with replacements applied. The arguments are pairs of old and
// new text.
func change(pairs ...string) string { return strings.NewReplacer(pairs...).Replace(released) }

func TestIncompatibleChangesAreNamed(t *testing.T) {
	t.Parallel()
	prove.SkipIfShort(t)
	dir := t.TempDir()
	put := func(path, text string) {
		require.NoError(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, path)), 0o755))
		require.NoError(t, os.WriteFile(filepath.Join(dir, path), []byte(text), 0o600))
	}
	build := func(lib string) string {
		put("lib.go", lib)
		cmd := exec.CommandContext(t.Context(), "go", "test", "-gcflags=-e", "-run=^$", "./api")
		cmd.Dir = dir
		out, err := cmd.CombinedOutput()
		require.Equal(t, err != nil, strings.Contains(string(out), "FAIL"), "%s", out)
		if err == nil {
			return ""
		}
		return string(out)
	}
	put("go.mod", "module example.com/lib\n\ngo 1.27\n")
	put("lib.go", released)
	text, err := write(dir, "v1")
	require.NoError(t, err)
	put("api/released_test.go", string(text))

	require.Empty(t, build(released))
	put("moved/moved.go", "package moved\n\ntype Lock struct{ Name, More string }\n\nfunc (Lock) Key() string { return \"\" }\n"+
		"func (*Lock) Release(interface{ Write([]byte) (int, error) }, ...int) {}\n")
	require.Contains(t, build(change("type Lock struct{ Name string }", "type Lock = moved.Lock", `import "io"`, `import "example.com/lib/moved"`,
		"func (Lock) Key() string                   { return \"\" }\n", "", "func (*Lock) Release(w io.Writer, n ...int) {}\n", "")),
		"cannot use (*lib.Lock).Release", "an alias must be resolved to its target")
	put("moved/moved.go", "package moved\n\nimport \"io\"\n\ntype Lock struct{ Name, More string }\n\nfunc (Lock) Key() string { return \"\" }\n"+
		"func (*Lock) Release(io.Writer, ...int) {}\n")
	require.Empty(t, build(change("type Lock struct{ Name string }", "type Lock = moved.Lock", `import "io"`, `import "example.com/lib/moved"`,
		"func (Lock) Key() string                   { return \"\" }\n", "", "func (*Lock) Release(w io.Writer, n ...int) {}\n", "",
		"	sealed()", "	sealed()\n	More()", "const Limit", "func Added() {}\n\nconst Limit")), "moving a type and adding names is compatible")

	for _, broken := range []struct{ what, before, after, want string }{
		{"a function is removed", "func Removed()          {}", "", "undefined: lib.Removed"},
		{"a signature is changed", "func Changed(n int) int { return n }", "func Changed(n int64) int { return 0 }", "cannot use lib.Changed"},
		{"an interface that users implement has one more method", "([]byte, error) }", "([]byte, error); Close() error }", "does not implement lib.Store (missing method Close)"},
		{"a method is removed from an interface", "	Get() int\n", "", "(missing method Get)"},
		{"a constant has another type", "const Limit = 10", "const Limit = 10.5", "lib.Limit"},
		{"a string constant has another value", `".old"`, `".new"`, "duplicate key false"},
		{"a type has another underlying type", "type Size uint64", "type Size int64", "(type lib.Size) does not satisfy ~uint64"},
		{"a field has another type", "Lock struct{ Name string }", "Lock struct{ Name []byte }", "&v.Name"},
		{"a method needs a pointer", "func (Lock) Key()", "func (*Lock) Key()", "lib.Lock.Key"},
		{"a variable is removed", "var ErrGone error", "", "undefined: lib.ErrGone"},
		{"a generic method is renamed", "Add(v V)", "Append(v V)", "Add undefined"},
	} {
		require.Contains(t, build(change(broken.before, broken.after)), broken.want, broken.what)
	}
}
