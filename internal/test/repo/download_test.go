package repo

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// publishedVersion is the tag under which a user downloads the committed tree.
const publishedVersion = "v0.999.0"

// user runs commands outside the checkout, with an empty module cache. The go command gets this
// module from a local git repository, and its dependencies from the host's module cache.
type user struct {
	t   *testing.T
	dir string
	env []string
}

func newUser(t *testing.T) *user {
	t.Helper()
	checkout := root(t)
	if _, err := os.Stat(filepath.Join(checkout, ".git")); err != nil {
		testbed.Skipf(t, "the source tree is not a git checkout: %v", err)
	}
	hostCache := strings.TrimSpace(string(runGo(t, "linux", "env", "GOMODCACHE")))
	hostProxy := strings.TrimSpace(string(runGo(t, "linux", "env", "GOPROXY")))

	// PostgreSQL's user must be able to run the installed programs.
	u := &user{t: t, dir: testbed.Dir(t)}
	repository := filepath.Join(u.dir, "pghad.git")
	u.env = append(os.Environ(),
		"GOMODCACHE="+filepath.Join(u.dir, "mod"),
		"GOBIN="+filepath.Join(u.dir, "bin"),
		"GOPROXY=file://"+filepath.Join(hostCache, "cache", "download")+","+hostProxy,
		"GOPRIVATE="+module,
		"GOSUMDB=off",
		"GOFLAGS=-modcacherw -trimpath",
		"GOWORK=off",
		"CGO_ENABLED=0",
		"GIT_ALLOW_PROTOCOL=file",
		"GIT_CONFIG_COUNT=3",
		"GIT_CONFIG_KEY_0=url.file://"+repository+".insteadOf", "GIT_CONFIG_VALUE_0=https://"+module,
		"GIT_CONFIG_KEY_1=user.name", "GIT_CONFIG_VALUE_1=test",
		"GIT_CONFIG_KEY_2=user.email", "GIT_CONFIG_VALUE_2=test@example.com",
	)

	// The commit has no parent, because the checkout may be a shallow clone.
	u.run("git", "init", "--quiet", "--bare", repository)
	u.run("git", "-C", repository, "fetch", "--quiet", "--depth=1", checkout, "HEAD")
	commit := u.run("git", "-C", repository, "commit-tree", "-m", "Publish", "FETCH_HEAD^{tree}")
	u.run("git", "-C", repository, "update-ref", "HEAD", commit)
	u.run("git", "-C", repository, "tag", publishedVersion, commit)
	require.NoError(t, os.Remove(filepath.Join(repository, "shallow")))

	u.run("go", "mod", "init", "app")
	return u
}

// run runs a command that must succeed, and returns its standard output.
func (u *user) run(program string, args ...string) string {
	u.t.Helper()
	cmd := exec.CommandContext(u.t.Context(), program, args...)
	cmd.Dir = u.dir
	cmd.Env = u.env
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	require.NoError(u.t, err, "%s\n%s%s", cmd, out, &stderr)
	return strings.TrimSpace(string(out))
}

// TestModuleDownloads verifies that the committed tree makes a valid module zip. One file with a
// name that the format forbids would make go get and go install fail for every user.
func TestModuleDownloads(t *testing.T) {
	t.Parallel()
	prove.SkipIfShort(t)
	newUser(t).run("go", "mod", "download", module+"@"+publishedVersion)
}

// TestGoGet builds the README's program and the reference daemon in another module.
func TestGoGet(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	u := newUser(t)
	u.run("go", "get", module+"@"+publishedVersion)
	examples := filepath.Join(u.run("go", "list", "-m", "-f", "{{.Dir}}", module), "examples")

	// The copies cannot import internal packages, as the originals could.
	u.run("mkdir", "-p", "daemon", "policy")
	u.run("cp", filepath.Join(examples, "policy", "main.go"), "policy")
	u.run("cp", "-r", filepath.Join(examples, "agent")+"/.", "daemon")
	u.run("find", "daemon", "-name", "*_test.go", "-delete")
	u.run("sed", "-i", "s,"+module+"/examples/agent,app/daemon,", "daemon/run/main.go")
	u.run("go", "build", "-mod=mod", "-o", "bin/", "./policy", "./daemon/run")
	require.Contains(t, u.run("sh", "-c", "bin/policy --help 2>&1"), "Usage")
	require.FileExists(t, filepath.Join(u.dir, "bin", "run"))

	// The library refuses to create a cluster without the module, and shows the command that installs it.
	binDir := testbed.CopyPostgres(t)
	u.run("mkdir", "check")
	require.NoError(t, os.WriteFile(filepath.Join(u.dir, "check", "main.go"), []byte(checkProgram), 0o600))
	check := func() string { return u.run("go", "run", "-mod=mod", "./check", binDir, u.dir) }
	refusal := strings.Split(check(), "`")
	require.Len(t, refusal, 3)
	u.run("sh", "-c", strings.Replace(refusal[1], "-exec sudo ", "", 1))
	require.Equal(t, "<nil>", check())
}

// checkProgram prints the error with which a program would refuse to create a cluster.
const checkProgram = `package main

import (
	"fmt"
	"os"

	"github.com/pghad/pghad/pg/pgctl"
)

func main() {
	fmt.Println(pgctl.Inspect(pgctl.Config{
		BinDir: os.Args[1], DataDir: os.Args[2] + "/data", StateDir: os.Args[2] + "/state", ReplicationPassword: "x",
	}).CheckInit())
}
`

// TestGoInstall runs a failover with an installed pghad, which has no file of the checkout.
func TestGoInstall(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	testbed.NeedPostgres(t)
	u := newUser(t)
	u.run("go", "install", module+"/cmd/pghad@"+publishedVersion)
	u.run(filepath.Join(u.dir, "bin", "pghad"), "demo", "--script", "kill-node")
}
