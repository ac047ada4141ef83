package repo

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestImports verifies the layering in ARCHITECTURE.md for every supported platform.
func TestImports(t *testing.T) {
	t.Parallel()
	for _, goos := range []string{"linux", "darwin"} {
		t.Run(goos, func(t *testing.T) {
			t.Parallel()
			packages := list(t, goos)
			for _, r := range rules {
				for _, violation := range r.violations(packages) {
					t.Error(violation)
				}
			}
		})
	}
}

// TestSmallImportsStaySmall verifies that the go.sum of a program that imports only dcs/lock, ha or
// pgxha lists no store client. go mod tidy follows the imports of every package that the program
// links, and also those of their tests.
func TestSmallImportsStaySmall(t *testing.T) {
	t.Parallel()
	const ownPackages = "{{with .Module}}{{if .Main}}{{$.ImportPath}}{{end}}{{end}}"
	linked := strings.Fields(string(runGo(t, "linux", "list", "-deps", "-f", ownPackages, "./dcs/lock", "./ha", "./pgxha")))
	require.Contains(t, linked, module+"/internal/watch")

	const testDependencies = `{{if eq .Name "main"}}{{.ImportPath}} {{join .Deps " "}}{{end}}`
	out := runGo(t, "linux", append([]string{"list", "-test", "-f", testDependencies}, linked...)...)
	require.Contains(t, string(out), module+"/pgxha.test ")
	for line := range strings.Lines(string(out)) {
		test, dependencies, _ := strings.Cut(line, " ")
		if clients := forbiddenPaths(strings.Fields(dependencies), storeClients, nil); len(clients) > 0 {
			t.Errorf("%s depends on %s; move the tests that import testbed or a store to a directory of their own, "+
				"such as dcs/lock/internal/suite", test, clients[0])
		}
	}
}

// TestPurePackagesDoNotUseTheClock verifies that pure packages do not read the time or start
// timers.
func TestPurePackagesDoNotUseTheClock(t *testing.T) {
	t.Parallel()
	for _, p := range list(t, "linux") {
		if !matches(pure, p.ImportPath) {
			continue
		}
		for _, name := range p.GoFiles {
			path := filepath.Join(p.Dir, name)
			src, err := os.ReadFile(path)
			require.NoError(t, err)
			found, err := clockUses(path, src)
			require.NoError(t, err)
			for _, use := range found {
				t.Error(use)
			}
		}
	}
}

// TestRulesFindViolations verifies that every rule detects a violating package and accepts the
// allowed ones. Each rule is identified by the start of its description.
func TestRulesFindViolations(t *testing.T) {
	t.Parallel()
	const ours = module + "/"
	direct := func(path string, imports ...string) listed {
		return listed{ImportPath: ours + path, Imports: imports, Deps: imports}
	}
	indirect := func(path string, deps ...string) listed {
		return listed{ImportPath: ours + path, Deps: deps}
	}

	broken := map[string]listed{
		"dcs must not":          indirect("dcs/memory", ours+"pg"),
		"pg must not":           direct("pg/pgctl", ours+"ha"),
		"internal/postgres":     direct("internal/postgres/conf", ours+"pg/pgctl"),
		"package dcs may":       direct("dcs", "golang.org/x/sys/unix"),
		"dcs/lock must not":     direct("dcs/lock", ours+"dcs/memory"),
		"package pg may":        direct("pg", ours+"internal/timectx"),
		"ha must use":           direct("ha", ours+"dcs/memory"),
		"ha may depend":         indirect("ha/api", "golang.org/x/sys/unix"),
		"ha/hatest and":         indirect("ha/hatest", "github.com/jackc/pgx/v5"),
		"only ha/metrics":       indirect("ha", "github.com/prometheus/client_golang/prometheus"),
		"a pure leaf may":       direct("internal/decide/election", ours+"ha/record"),
		"other pure packages":   direct("ha/internal/follow", ours+"ha/record"),
		"a pure package must":   direct("ha/quorum", "math/rand/v2"),
		"publish and slots":     direct("ha/internal/publish", ours+"dcs/lock"),
		"safeguard must":        direct("internal/safeguard", "os"),
		"etcd's client":         indirect("dcs/zk", "go.etcd.io/etcd/client/v3"),
		"ZooKeeper's client":    direct("dcs/etcd", "github.com/go-zookeeper/zk"),
		"pgx may":               direct("dcs/dcstest", "github.com/jackc/pgx/v5/pgconn"),
		"pgxha may":             indirect("pgxha", ours+"dcs"),
		"a fleet tool":          indirect("ha/admin", "net/http/pprof"),
		"the fleet example":     indirect("examples/fleet", "go.etcd.io/etcd/server/v3/embed"),
		"only test suites":      direct("ha/role", "testing/synctest"),
		"the library must":      direct("dcs/dcstest", ours+"internal/test/testbed"),
		"an example must not i": direct("examples/agent", ours+"internal/timectx"),
		"the custom agent":      indirect("examples/agent", "github.com/jackc/pgx/v5"),
		"the lock and store":    indirect("examples/lock", ours+"pg/pgctl"),
		"the quorum example":    indirect("examples/quorum", ours+"dcs/zk"),
		"an example must not d": indirect("examples/agent/run", "github.com/spf13/cobra"),
		"internal/app may":      direct("internal/test/testbed", ours+"internal/app/config"),
		"an embedded agent":     indirect("agent", ours+"internal/app/cli"),
		"cmd/pghad-guard may":   indirect("cmd/pghad-guard", "golang.org/x/sys/unix"),
	}
	allowed := []listed{
		direct("dcs", "context", ours+"internal/outcome"),
		direct("dcs/etcd", ours+"dcs", "go.etcd.io/etcd/client/v3", "google.golang.org/grpc/codes"),
		direct("pg/pgctl", ours+"pg", "github.com/jackc/pgx/v5"),
		direct("dcs/lock", ours+"dcs", ours+"internal/leasing"),
		direct("ha", ours+"dcs", ours+"dcs/lock", ours+"pg", ours+"ha/quorum", ours+"internal/timectx", "github.com/benbjohnson/clock"),
		direct("ha/quorum", ours+"pg", "time", "slices"),
		direct("ha/hatest", ours+"dcs/memory", ours+"internal/pgmodel", "testing", "github.com/stretchr/testify/require"),
		direct("ha/metrics", "github.com/prometheus/client_golang/prometheus"),
		direct("cmd/pghad", ours+"internal/app"),
		indirect("examples/quorum", ours+"ha/syncrep", ours+"dcs/etcd", "go.etcd.io/etcd/client/v3", "github.com/jackc/pgx/v5"),
		indirect("examples/agent", ours+"ha", ours+"ha/record", ours+"internal/timectx"),
		indirect("examples/agent/run", ours+"examples/agent", ours+"pg/pgctl", "github.com/jackc/pgx/v5"),
		direct("internal/app", ours+"dcs/etcd", ours+"internal/test/testbed", "github.com/spf13/cobra"),
		direct("cmd/pghad-guard", "os", "syscall"),
	}

	for begin, p := range broken {
		found := false
		for _, r := range rules {
			if strings.HasPrefix(r.description, begin) {
				found = true
				require.NotEmpty(t, r.violations([]listed{p}), r.description)
			}
		}
		require.True(t, found, "no rule begins with %q", begin)
	}
	require.Len(t, broken, len(rules), "every rule needs one violating package above")
	for _, r := range rules {
		require.Empty(t, r.violations(allowed), r.description)
	}
}

func TestClockUsesFindsThem(t *testing.T) {
	t.Parallel()
	tests := []struct {
		name, src string
		want      int
	}{
		{"call", `package p; import "time"; var now = time.Now()`, 1},
		{"function value", `package p; import "time"; var wait = time.After`, 1},
		{"renamed import", `package p; import clock "time"; var t = clock.NewTimer(0)`, 1},
		{"types and units", `package p; import "time"; var d time.Duration = time.Second`, 0},
		{"methods of a time", `package p; import "time"; var b = time.Time{}.After(time.Time{})`, 0},
		{"another package named time", `package p; import "x/time"; var now = time.Now()`, 0},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			found, err := clockUses("p.go", test.src)
			require.NoError(t, err)
			require.Len(t, found, test.want)
		})
	}
}
