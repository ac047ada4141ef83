package repo

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"slices"
	"strings"
)

// rule restricts the imports of some packages. Patterns use the syntax of go list: "." is the
// module, a trailing "/..." includes all subpackages, and "std" is the standard library.
type rule struct {
	description string   // shown when the rule is violated
	from        []string // the packages that the rule applies to
	except      []string // packages that are exempt from the rule

	never []string // forbidden dependencies, direct or indirect
	only  []string // the only allowed dependencies; nil allows all

	neverDirectly []string // forbidden direct imports
	onlyDirectly  []string // the only allowed direct imports; nil allows all
}

// Users of package ha must not have to compile these dependencies.
var (
	storeClients = []string{"go.etcd.io/...", "google.golang.org/grpc/...", "github.com/go-zookeeper/...", "github.com/aws/..."}
	backends     = append(slices.Clone(storeClients), "github.com/jackc/...")
	tools        = []string{"github.com/spf13/...", "go.yaml.in/yaml/v4/...", "golang.org/x/term/..."}
	metrics      = []string{"github.com/prometheus/..."}
	testSuite    = []string{"./dcs/dcstest/...", "./dcs/sim/...", "./pg/pgtest/...", "./ha/hatest/..."}
)

// Pure packages only make decisions; they neither block nor have side effects. Some of them combine
// the decisions of the leaf packages.
var (
	pureLeaves = []string{"./ha/quorum", "./internal/decide/election", "./internal/decide/switchover", "./internal/decide/rejoin", "./ha/role", "./internal/decide/role", "./internal/decide/cascade", "./ha/internal/retry", "./internal/zones"}
	onRecords  = []string{"./ha/internal/outage", "./ha/internal/publish", "./ha/internal/slots"}
	pure       = slices.Concat(pureLeaves, onRecords, []string{"./ha/internal/lead", "./ha/internal/follow", "./ha/internal/requests", "./ha/internal/standby"})
)

// rules enforces the layers in ARCHITECTURE.md. The patterns also cover packages that are added
// later.
var rules = []rule{
	{
		description: "dcs must not depend on pg or ha",
		from:        []string{"./dcs/..."},
		never:       []string{"./pg/...", "./ha/..."},
	},
	{
		description: "pg must not depend on dcs or ha",
		from:        []string{"./pg/..."},
		never:       []string{"./dcs/...", "./ha/..."},
	},
	{
		description: "internal/postgres must not depend on the controller, dcs, ha or the commands",
		from:        []string{"./internal/postgres/..."},
		never:       []string{"./pg/pgctl/...", "./dcs/...", "./ha/...", "./internal/app/..."},
	},
	{
		description: "package dcs may depend only on the standard library and the clock package",
		from:        []string{"./dcs"},
		only:        []string{"std", "./internal/outcome", "./internal/timectx", "github.com/benbjohnson/clock"},
	},
	{
		description: "dcs/lock must not depend on a store implementation",
		from:        []string{"./dcs/lock"},
		only:        []string{"std", "./dcs", "./dcs/internal/...", "./internal/leasing", "./internal/timectx", "github.com/benbjohnson/clock"},
	},
	{
		description: "package pg may depend only on the standard library",
		from:        []string{"./pg"},
		only:        []string{"std"},
	},
	{
		description:   "ha must use the store and PostgreSQL through interfaces, and not import their implementations",
		from:          []string{"./ha/..."},
		except:        []string{"./ha/hatest/..."},
		neverDirectly: []string{"./dcs/memory/...", "./dcs/etcd/...", "./dcs/zk/...", "./dcs/dcstest/...", "./pg/pgctl/...", "./pg/pgtest/...", "./internal/pgmodel", "./internal/postgres/..."},
	},
	{
		description: "ha may depend only on this module's interface and internal packages, the standard library and the clock package",
		from:        []string{"./ha/..."},
		except:      []string{"./ha/hatest/...", "./ha/metrics/..."},
		only:        []string{"std", "./dcs", "./dcs/lock", "./dcs/internal/...", "./pg", "./ha/...", "./internal/...", "github.com/benbjohnson/clock"},
	},
	{
		description: "ha/hatest and ha/metrics must not depend on database clients or CLI libraries",
		from:        []string{"./ha/hatest/...", "./ha/metrics/..."},
		never:       slices.Concat(backends, tools, []string{"./dcs/etcd/...", "./dcs/zk/...", "./pg/pgctl/..."}),
	},
	{
		description: "only ha/metrics may depend on a metrics library",
		from:        []string{"./dcs", "./pg/...", "./ha/..."},
		except:      []string{"./ha/metrics/..."},
		never:       metrics,
	},
	{
		description:  "a pure leaf may import only pg, ha/quorum, ha/role, internal/zones and the standard library",
		from:         pureLeaves,
		onlyDirectly: []string{"std", "./pg", "./ha/quorum", "./ha/role", "./internal/zones"},
	},
	{
		description:  "other pure packages may also import pure packages and internal/timing",
		from:         pure,
		except:       onRecords,
		onlyDirectly: append(slices.Clone(pure), "std", "./pg", "./internal/timing"),
	},
	{
		description:  "publish and slots may also import the packages for records and transactions",
		from:         onRecords,
		onlyDirectly: append(slices.Clone(pure), "std", "./pg", "./internal/timing", "./ha/record", "./internal/stored", "./dcs", "./internal/leasing"),
	},
	{
		description:   "a pure package must not use locks, contexts, randomness or I/O",
		from:          pure,
		neverDirectly: []string{"context", "sync/...", "math/rand/...", "crypto/rand", "os/...", "net/...", "syscall", "runtime/..."},
	},
	{
		description:   "safeguard must be a pure package",
		from:          []string{"./internal/safeguard"},
		neverDirectly: []string{"context", "sync/...", "math/rand/...", "crypto/rand", "os/...", "net/...", "syscall", "time", "./dcs/..."},
	},
	{
		description: "etcd's client may be used only in dcs/etcd",
		from:        []string{"./dcs/...", "./pg/...", "./ha/..."},
		except:      []string{"./dcs/etcd/..."},
		never:       []string{"go.etcd.io/...", "google.golang.org/grpc/..."},
	},
	{
		description: "ZooKeeper's client may be used only in dcs/zk",
		from:        []string{"./dcs/...", "./pg/...", "./ha/..."},
		except:      []string{"./dcs/zk/..."},
		never:       []string{"github.com/go-zookeeper/..."},
	},
	{
		description: "pgx may be used only in pg/pgctl, pg/pgremote, pg/pgtest and dcs/postgres",
		from:        []string{"./dcs/...", "./pg/...", "./ha/..."},
		except:      []string{"./pg/pgctl/...", "./pg/pgremote", "./pg/pgtest/...", "./dcs/postgres"},
		never:       []string{"github.com/jackc/..."},
	},
	{
		description:   "only test suites may import a testing library",
		from:          []string{"./dcs/...", "./pg/...", "./ha/..."},
		except:        testSuite,
		neverDirectly: []string{"testing/...", "github.com/stretchr/testify/..."},
	},
	{
		description: "the library must not depend on commands, examples or test servers",
		from:        []string{"./dcs/...", "./pg/...", "./ha/..."},
		never:       []string{"./agent", "./cmd/...", "./examples/...", "./internal/app/...", "./internal/test/testbed/...", "./internal/test/workload/..."},
	},
	{
		description: "a fleet tool must not link the daemon, or a package that registers global handlers or metrics",
		from:        []string{"./ha/admin", "./ha/view", "./internal/inspect"},
		never: slices.Concat(backends, tools, metrics, []string{
			"./agent", "./internal/app/...", "./internal/postgres/...", "net/http/...", "expvar",
		}),
	},
	{
		description: "the fleet example may link only the client of its store",
		from:        []string{"./examples/fleet"},
		never:       []string{"./agent", "./internal/app/...", "go.etcd.io/etcd/server/...", "github.com/aws/...", "github.com/jackc/..."},
	},
	{
		description: "pgxha may depend only on pgx, internal/watch and the standard library",
		from:        []string{"./pgxha"},
		only:        []string{"std", "./internal/watch", "github.com/jackc/...", "golang.org/x/crypto/...", "golang.org/x/sync/...", "golang.org/x/text/..."},
	},
	{
		description:   "an example must not import internal packages, because users cannot",
		from:          []string{"./examples/..."},
		neverDirectly: []string{"./internal/..."},
	},
	{
		description: "the custom agent example must not depend on a store or a database client",
		from:        []string{"./examples/agent"},
		only:        []string{"std", "./dcs", "./dcs/lock", "./pg", "./ha/...", "./internal/...", "github.com/benbjohnson/clock"},
	},
	{
		description: "the lock and store examples must not depend on a database client",
		from:        []string{"./examples/lock/...", "./examples/store/..."},
		never:       slices.Concat([]string{"github.com/jackc/...", "./pg/pgctl/..."}, tools, metrics, testSuite),
	},
	{
		description: "the quorum example may depend only on its SQL driver and the store that it opens",
		from:        []string{"./examples/quorum/..."},
		never: slices.Concat(
			[]string{"github.com/go-zookeeper/...", "./dcs/zk/...", "./dcs/memory/...", "./pg/pgctl/...", "./ha/api/..."}, tools, metrics, testSuite,
		),
	},
	{
		description: "an example must not depend on CLI libraries or test suites",
		from:        []string{"./examples/..."},
		except:      []string{"./examples/policy"},
		never:       slices.Concat(tools, testSuite, []string{"./cmd/..."}),
	},
	{
		description: "an embedded agent must not depend on the pghad commands or test code",
		from:        []string{"./agent", "./examples/policy"},
		never:       slices.Concat(testSuite, []string{"./cmd/...", "./internal/app/cli", "./internal/app/demo", "./internal/test/testbed/..."}),
	},
	{
		description:   "internal/app may be imported only by package agent, cmd/pghad and the man page generator",
		from:          []string{"./..."},
		except:        []string{"./agent", "./cmd/pghad/...", "./internal/app/...", "./packaging/manual"},
		neverDirectly: []string{"./internal/app/..."},
	},
	{
		description: "cmd/pghad-guard may depend only on the standard library and on internal packages that do the same",
		from:        []string{"./cmd/pghad-guard/..."},
		only:        []string{"std", "./cmd/pghad-guard/...", "./internal/..."},
	},
}

// violations returns a message for each dependency that violates the rule.
func (r rule) violations(packages []listed) []string {
	var found []string
	for _, p := range packages {
		if !matches(r.from, p.ImportPath) || matches(r.except, p.ImportPath) {
			continue
		}
		for _, imported := range forbiddenPaths(p.Imports, r.neverDirectly, r.onlyDirectly) {
			found = append(found, fmt.Sprintf("%s imports %s: %s", p.ImportPath, imported, r.description))
		}
		for _, linked := range forbiddenPaths(p.Deps, r.never, r.only) {
			found = append(found, fmt.Sprintf("%s depends on %s (see go mod why): %s", p.ImportPath, linked, r.description))
		}
	}
	return found
}

// forbiddenPaths returns the forbidden paths: paths that match a pattern in the never list and, if the only
// list is not nil, paths that match none of its patterns.
func forbiddenPaths(paths, never, only []string) []string {
	return slices.DeleteFunc(slices.Clone(paths), func(path string) bool {
		return !matches(never, path) && (only == nil || matches(only, path))
	})
}

// matches reports whether path matches one of the patterns.
func matches(patterns []string, path string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		if pattern == "std" {
			first, _, _ := strings.Cut(path, "/")
			return !strings.Contains(first, ".") // Only a domain name contains a dot.
		}
		if rest, ours := strings.CutPrefix(pattern, "."); ours {
			pattern = module + rest
		}
		above, tree := strings.CutSuffix(pattern, "/...")
		return path == above || tree && strings.HasPrefix(path, above+"/")
	})
}

// clockFunctions lists the functions of package time that a pure package must not use, because it
// receives the time as an input. The linter covers the rest of the library.
var clockFunctions = []string{"Now", "Since", "Until", "Sleep", "After", "AfterFunc", "NewTimer", "NewTicker", "Tick"}

// clockUses returns the positions at which a file uses the clock. src is as for parser.ParseFile.
func clockUses(name string, src any) ([]string, error) {
	files := token.NewFileSet()
	file, err := parser.ParseFile(files, name, src, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	called := importedAs(file, "time")
	var found []string
	ast.Inspect(file, func(node ast.Node) bool {
		selector, ok := node.(*ast.SelectorExpr)
		if !ok {
			return true
		}
		if x, ok := selector.X.(*ast.Ident); ok && x.Name == called && slices.Contains(clockFunctions, selector.Sel.Name) {
			found = append(found, fmt.Sprintf("%s: time.%s: a pure package must receive the time as an input", files.Position(node.Pos()), selector.Sel.Name))
		}
		return true
	})
	return found, nil
}

// importedAs returns the name under which a file imports a package, or an empty string.
func importedAs(file *ast.File, path string) string {
	for _, spec := range file.Imports {
		if spec.Path.Value != `"`+path+`"` {
			continue
		}
		if spec.Name != nil {
			return spec.Name.Name
		}
		return path[strings.LastIndexByte(path, '/')+1:]
	}
	return ""
}
