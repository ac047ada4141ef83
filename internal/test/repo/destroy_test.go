package repo

import (
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// destructive lists the functions and methods that can delete, overwrite or move a data directory.
var destructive = []string{
	"Rewind", "Clone", "CloneBeside", "GiveUp", "TakeBack", // pg.Controller
	"RewindBeside",                                                                                                     // pg.Controller
	"SetAside", "SetAsidePrimary", "Shelve", "Undo", "Delete", "MarkShared", "DeleteUnused", "DeleteTablespaceVersion", // former.Keeper
	"RemoveAll", "Rename", "RemoveContent", "MoveContent", // os and host.User
}

// testPrograms lists the packages that work only on directories that they have created themselves.
var testPrograms = []string{"./test/...", "./internal/test/testbed/...", "./internal/app/demo", "./pg/pgtest/...", "./internal/pgmodel", "./internal/test/pgdirs", "./ha/hatest/...", "./dcs/..."}

// unchecked lists, by package, the destructive calls that are not preceded by safeguard.Check in
// the same function, with the reason why they are safe. Prefer adding the check to adding an entry.
// If you add an entry, update "Orders" in docs/protocol.md.
var unchecked = map[string]struct{ calls, reason string }{
	"internal/app/replace/journal": {"DeleteTablespaceVersion:1 DeleteUnused:1 RemoveAll:3 Rename:2 SetAside:2 SetAsidePrimary:1 Shelve:1 TakeBack:1 Undo:1", "the empty cluster of a killed upgrade --check; one rename moves a single file; the SetAside and Delete of a witness; Proceed requires the work file that Start writes after the check; putBack and Void call mayAbandon, which has the check, before a rollback"},
	"internal/app/daemon":          {"Rename:1", "a log file"},
	"internal/app/replace":         {"DeleteUnused:1 RemoveAll:6", "the scratch directory of pg_upgrade --check; the unused copy of an online restore"},
	"internal/app/recovery":        {"DeleteUnused:1 RemoveAll:4", "the socket directory and the scratch copy of pghad open"},
	"internal/app/embedded":        {"RemoveAll:5 Rename:3", "the files of the embedded etcd"},
	"internal/app/setup":           {"RemoveAll:1 Rename:3 Undo:1", "pghad reset renames the directories of a stopped node, and a conversion one without tables; the scratch directory of a rehearsal; a single configuration file; the configuration files that a failed join has just written"},
	"internal/app/convert":         {"Rename:1", "the hold file"},
	"internal/app/leave":           {"RemoveAll:1 Rename:2", "the prepared configuration of pghad leave; single configuration files"},
	"internal/app/handover":        {"RemoveAll:1 Rename:1", "pghad's own replication slots"},
	"internal/durable":             {"Rename:1", "replaces a single file"},
	"internal/postgres/process":    {"Rename:1", "the guard's log"},
	"internal/postgres/module":     {"RemoveAll:1 Rename:1", "its own scratch directory; replaces the module's file"},
	"examples/store":               {"Rename:1", "the example's own file"},

	// These packages implement the destructive methods; their callers perform the check.
	"pg":                           {"Clone:1 CloneBeside:1 GiveUp:1 Rewind:1 RewindBeside:1 TakeBack:1", "Trace only forwards the calls"},
	"pg/pgctl":                     {"Clone:1 RemoveAll:2 Rename:2 Rewind:1", "Rewind and Clone; scratch directories; saved diverged WAL; fetched WAL"},
	"pg/pgctl/internal/trial":      {"RemoveAll:3", "the scratch directory of a trial"},
	"pg/pgctl/internal/witness":    {"RemoveAll:1 Rename:6", "the clone of a witness, and the WAL that it retains"},
	"internal/postgres/former":     {"DeleteTablespaceVersion:1 MoveContent:1 RemoveAll:5 RemoveContent:2 Rename:2", "former.Keeper"},
	"internal/postgres/host":       {"RemoveAll:2 RemoveContent:1 Rename:3", "file operations"},
	"internal/postgres/swap":       {"MoveContent:4 RemoveAll:8 RemoveContent:2 Rename:8", "the directory swap of a clone; the merge of a rewound outline; Retain; the move of new WAL to its volume"},
	"internal/postgres/major":      {"RemoveAll:5", "the scratch, log, seed and target directories of an upgrade"},
	"internal/postgres/walarchive": {"RemoveAll:2", "the scratch directories of requests"},
	"pg/pgctl/internal/walstore":   {"Rename:3", "the segments of a witness that pg.Controller.KeepWAL has released"},
}

// TestDestructiveCallsAreChecked fails when code can destroy data without asking package safeguard.
func TestDestructiveCallsAreChecked(t *testing.T) {
	t.Parallel()
	for _, p := range list(t, "linux") {
		if matches(testPrograms, p.ImportPath) {
			continue
		}
		var names, places []string
		for _, name := range p.GoFiles {
			files := token.NewFileSet()
			file, err := parser.ParseFile(files, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
			require.NoError(t, err)
			for _, call := range uncheckedCalls(file) {
				names, places = append(names, call.Name), append(places, files.Position(call.Pos()).String()+": "+call.Name)
			}
		}
		dir := strings.TrimPrefix(p.ImportPath, module+"/")
		if found := summarize(names); found != unchecked[dir].calls {
			t.Errorf("%s has the unchecked destructive calls %q, expected %q; call safeguard.Check first, or update the list in this test:\n%s",
				dir, found, unchecked[dir].calls, strings.Join(places, "\n"))
		}
	}
}

// summarize returns the sorted names with their counts, as in "RemoveAll:2 Rename:1".
func summarize(names []string) string {
	counts := map[string]int{}
	for _, name := range names {
		counts[name]++
	}
	var parts []string
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		parts = append(parts, name+":"+strconv.Itoa(counts[name]))
	}
	return strings.Join(parts, " ")
}

// uncheckedCalls returns the uses of destructive names that no safeguard.Check precedes in the same
// declaration. It works without type information, so it errs on the side of reporting.
func uncheckedCalls(file *ast.File) []*ast.Ident {
	packages := map[string]string{}
	for _, spec := range file.Imports {
		imported := strings.Trim(spec.Path.Value, `"`)
		packages[importedAs(file, imported)] = path.Base(imported)
	}
	var found []*ast.Ident
	for _, decl := range file.Decls {
		checked, skip := false, map[ast.Node]bool{}
		ast.Inspect(decl, func(node ast.Node) bool {
			switch n := node.(type) {
			case *ast.CallExpr: // Rebuilder.Clone takes two arguments, unlike the Clone methods of the standard library.
				selector, ok := n.Fun.(*ast.SelectorExpr)
				skip[n.Fun] = ok && selector.Sel.Name == "Clone" && len(n.Args) != 2
			case *ast.SelectorExpr:
				var from, receiver string
				switch x := n.X.(type) {
				case *ast.Ident:
					from, receiver = packages[x.Name], x.Name
				case *ast.SelectorExpr:
					receiver = x.Sel.Name
				}
				checked = checked || from == "safeguard" && n.Sel.Name == "Check"
				// Delete is also a field of dcs.Op and a method of many other types.
				other := from != "" && from != "os" || skip[n] || n.Sel.Name == "Delete" && !strings.HasSuffix(strings.ToLower(receiver), "keeper")
				if !checked && !other && slices.Contains(destructive, n.Sel.Name) {
					found = append(found, n.Sel)
				}
			}
			return true
		})
	}
	return found
}

func TestUncheckedCallsFindsThem(t *testing.T) {
	t.Parallel()
	for body, want := range map[string]int{
		`os.RemoveAll(dir)`:                         1,
		`remove := os.RemoveAll; remove(dir)`:       1,
		`n.keeper.Delete()`:                         1,
		`f.cfg.Postgres.Clone(ctx, up)`:             1,
		`server.Rewind(ctx, up); safeguard.Check()`: 1,
		`safeguard.Check(); server.Rewind(ctx, up)`: 0,
		`slices.Clone(names); config.Clone()`:       0,
	} {
		src := `package p; import ("os"; "slices"; "x/safeguard"); func f() { ` + body + ` }`
		file, err := parser.ParseFile(token.NewFileSet(), "p.go", src, parser.SkipObjectResolution)
		require.NoError(t, err)
		require.Len(t, uncheckedCalls(file), want, body)
	}
}
