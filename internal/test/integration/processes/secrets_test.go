package processes_test

import (
	"bytes"
	"compress/gzip"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/view"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/internal/warn"
	"github.com/pghad/pghad/pg"
)

// plantedSettings replaces the line that starts the postgres section of each node's file. Every command
// is slow enough to appear in the process list, and some fail with their secret in the message.
const plantedSettings = `
backup:
  command: [/bin/sh, -c, 'KEY=Planted-backup false', '{dir}']
  restore_command: KEY=Planted-restore; sleep 0.1; cp 'DIR/%f' "%p" || { echo "bad key $KEY"; exit 1; }
callbacks:
  on_start: [sh, -c, 'KEY=Planted-start; sleep 2.01; echo "bad key $KEY"; exit 1']
  on_role_change: [sh, -c, 'KEY=Planted-role sleep 0.1']
  on_stop: [/missing/notify, 'https://chat.example/Planted-stop']
pooler:
  open: [sh, -c, 'KEY=Planted-open sleep 0.1']
  close: [sh, -c, 'KEY=Planted-close sleep 0.1']
log: {level: debug}
postgres:
  clone_command: [/bin/sh, -c, 'KEY=Planted-clone BIN/pg_basebackup -D "$0" -d "$1" -c fast -w', '{dir}', '{conninfo}']
  archive:
    command: KEY=Planted-archive; sleep 0.1; cp "%p" 'DIR/%f' || { echo "bad key $KEY"; exit 1; }
  defaults: {app.default: Planted-default}
`

const plantedRecord = `postgres:
  parameters: {app.jwt_secret: Planted-VERSION-parameter, ssl_passphrase_command: echo Planted-VERSION-passphrase}
  hba:
    - hostssl all postgres all cert
    - hostssl all orders all scram-sha-256
    - host all ldap 192.0.2.1/32 ldap ldapserver=localhost ldapbasedn=x ldapbinddn=y ldapbindpasswd=Planted-VERSION-ldap
    - host all radius 192.0.2.1/32 radius radiusservers=127.0.0.1 radiussecrets=Planted-VERSION-radius
`

// secretSite is a cluster with a distinct secret in every kind of setting.
type secretSite struct {
	site
	secret *regexp.Regexp
}

// TestSecretsAndRowsStayPrivate searches everything that pghad shows for the planted secrets, the
// cluster's passwords and a row that has caused errors.
func TestSecretsAndRowsStayPrivate(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	s := plantSecrets(t)
	processList := watchProcessList(t)
	s.Start(initNodes...)
	s.awaitList("n1", "a healthy cluster", func(v view.View) bool { return v.Health.Healthy })
	s.changeRecord()
	s.repeat("n1", "check", "--archive")
	s.causeErrors()
	s.searchCommands()

	// A broken archive and a crash make the nodes report the messages of other programs.
	require.NoError(t, os.Rename(filepath.Join(s.Dir, "archive"), filepath.Join(s.Dir, "moved")))
	s.command("n1", "check", "--archive", "--timeout", "3s")
	s.causeErrors()
	s.Kill("n3")
	require.NoError(t, testbed.Machine{Data: s.Data("n1")}.KillPostmaster())
	s.repeat("n1", psql("SELECT 1")...)
	s.searchCommands()
	s.searchRoutes()
	s.searchReport()
	s.searchFiles()
	for _, node := range initNodes {
		s.search("the log of "+node, s.readFile(s.Log(node)))
	}
	require.Contains(t, s.readFile(s.Log("n1")), "bad key [redacted]")
	s.search("the process list", processList())
}

func plantSecrets(t *testing.T) secretSite {
	t.Helper()
	s := secretSite{site: newSite(t, "127.78.43")}
	archive := filepath.Join(s.Dir, "archive")
	require.NoError(t, s.Account.MakeDir(archive))
	settings := strings.NewReplacer("DIR", archive, "BIN", testbed.NeedPostgres(t)).Replace(plantedSettings)
	for _, node := range initNodes {
		text := strings.NewReplacer(
			"\npostgres:\n", settings,
			"  parameters:\n", "  parameters:\n    app.local: Planted-local\n",
			"  hba:\n", "  hba:\n    - host all local 192.0.2.1/32 radius radiusservers=127.0.0.1 radiussecrets=Planted-rule\n",
		).Replace(s.readFile(s.File(node)))
		require.NoError(t, os.WriteFile(s.File(node), []byte(text), 0o666)) // The file keeps its mode.
	}
	patterns := []string{`Planted-[\w-]+`, "PRIVATE KEY"}
	for _, name := range []string{"api", "replication", "database"} {
		patterns = append(patterns, strings.TrimSpace(s.readFile(filepath.Join(s.Dir, "n1", "pghad", name+"-password"))))
	}
	s.secret = regexp.MustCompile(".{0,100}(" + strings.Join(patterns, "|") + ")")
	return s
}

func (s secretSite) readFile(path string) string {
	s.t.Helper()
	text, err := os.ReadFile(path)
	require.NoError(s.t, err)
	return string(text)
}

func (s secretSite) search(place, text string) {
	s.t.Helper()
	assert.Empty(s.t, s.secret.FindAllString(text, 3), "found in %s", place)
}

// command runs a command that may fail, and searches its output.
func (s secretSite) command(node string, args ...string) (succeeded bool) {
	s.t.Helper()
	stdout, stderr, err := s.Output(node, args...)
	s.search(fmt.Sprint(args), fmt.Sprintln(stdout, stderr, err))
	return err == nil
}

// changeRecord sets, replaces and damages the cluster-wide secrets.
func (s secretSite) changeRecord() {
	replace := func(text string, args ...string) bool {
		file := filepath.Join(s.Dir, "n1", "record.yaml")
		require.NoError(s.t, os.WriteFile(file, []byte(text), 0o600))
		require.NoError(s.t, s.Account.Own(file))
		return s.command("n1", append([]string{"edit-config", "--yes", "--wait", "--replace", file}, args...)...)
	}
	require.True(s.t, replace(strings.ReplaceAll(plantedRecord, "VERSION", "old")))
	require.True(s.t, replace(strings.ReplaceAll(plantedRecord, "VERSION", "new"), "-o", "json"))
	require.False(s.t, replace(strings.ReplaceAll(plantedRecord, "ldapbindpasswd=", "ldapbindpasswd=a ")))
	require.True(s.t, replace(s.Must("n1", "show-config", "--record")))
	require.Contains(s.t, s.Must("n1", "show-config", "--record", "--show-secrets"), "Planted-new-ldap")
	require.Contains(s.t, s.Must("n1", "show-config", "--show-secrets"), "Planted-local")
	require.Equal(s.t, "Planted-new-parameter", s.sql("SHOW app.jwt_secret"))
	s.search("archive_command", s.sql("SHOW archive_command"))

	// The record overrides a rule in each file. Only a new one makes a reload fail.
	s.awaitList("n1", "the overridden rules", func(v view.View) bool {
		return slices.ContainsFunc(v.CodedProblems, func(w pg.Warning) bool { return w.Code == string(warn.HBAOverridden) })
	})
	reloads := func() int {
		return strings.Count(s.readFile(s.Log("n2")), `msg="configuration is in effect" reason=file`)
	}
	before := reloads()
	require.True(s.t, s.command("n1", "reload"))
	s.until("n2 to read its file before it changes", func() error {
		if reloads() == before {
			return errors.New("the reload is pending")
		}
		return nil
	})
	text := strings.Replace(s.readFile(s.File("n2")), "  hba:\n", "  hba:\n    - host all all 192.0.2.2/32 reject\n", 1)
	require.NoError(s.t, os.WriteFile(s.File("n2"), []byte(text), 0o666))
	require.False(s.t, s.command("n1", "reload"))
	require.Contains(s.t, s.Must("n2", "check"), "192.0.2.2/32 reject")
}

// causeErrors makes PostgreSQL log a row at every severity that a client can cause.
func (s secretSite) causeErrors() {
	s.repeat("n1", "psql", "--app", "-c", "CREATE TABLE IF NOT EXISTS customer AS SELECT 'Planted' || '-row' AS email; SELECT pg_sleep(0.1)")
	for _, statement := range []string{
		"SET exit_on_error = on; SELECT email::int FROM customer",
		"DO $$DECLARE e text := (TABLE customer); BEGIN RAISE LOG '%', e; RAISE WARNING '%', e; RAISE 'x' USING HINT = e, DETAIL = e; END$$",
		"SELECT email::int FROM customer",
	} {
		s.until("an error with the row", func() error { // On a busy host, the login can time out.
			_, err := s.Run("n1", "psql", "--app", "-c", statement)
			if err == nil || !strings.Contains(err.Error(), "Planted-row") {
				return errors.Join(errors.New("the statement has not failed with the row"), err)
			}
			return nil
		})
	}
}

func (s secretSite) searchCommands() {
	for line := range strings.SplitSeq("list, list -o json, topology, why, why -o json, history, check, dsn --driver libpq, reload, "+
		"show-config, show-config --explain, show-config --local, show-config --record, show-config --record -o json", ", ") {
		s.command("n1", strings.Fields(line)...)
	}
}

// searchRoutes requests every path of the API without a login.
func (s secretSite) searchRoutes() {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(s.readFile(filepath.Join(s.Dir, "n1", "pghad", "ca.crt"))))
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}}
	defer client.CloseIdleConnections()
	get := func(host int, path string) (int, []byte) {
		request, err := http.NewRequestWithContext(s.t.Context(), http.MethodGet, fmt.Sprintf("https://%s.%d:8008%s", s.Subnet, host, path), nil)
		require.NoError(s.t, err)
		response, err := client.Do(request)
		require.NoError(s.t, err)
		body, err := io.ReadAll(response.Body)
		require.NoError(s.t, err)
		require.NoError(s.t, response.Body.Close())
		return response.StatusCode, body
	}
	var api struct {
		Paths map[string]any `json:"paths"`
	}
	_, description := get(1, "/openapi.json")
	require.NoError(s.t, json.Unmarshal(description, &api))
	require.Contains(s.t, api.Paths, "/config")
	for _, host := range []int{1, 2} {
		for path := range api.Paths {
			status, body := get(host, path)
			s.search("GET "+path, string(body))
			if slices.Contains([]string{"/liveness", "/cluster", "/metrics"}, path) {
				require.Equal(s.t, http.StatusOK, status, path)
			}
		}
	}
}

func (s secretSite) searchReport() {
	require.Contains(s.t, s.readFile(s.Data("n1")+".pghad/postgresql.log"), "Planted-row")
	path := filepath.Join(s.Dir, "n1", "report.tar.gz")
	require.True(s.t, s.command("n1", "report", path))
	archive, err := gzip.NewReader(strings.NewReader(s.readFile(path)))
	require.NoError(s.t, err)
	text, err := io.ReadAll(archive)
	require.NoError(s.t, err)
	s.search("the report", string(text))
	require.Contains(s.t, string(text), "database system is ready")
}

// searchFiles searches the files that users other than the owner and its group can read.
func (s secretSite) searchFiles() {
	for _, node := range initNodes {
		dir := filepath.Join(s.Dir, node)
		require.NoError(s.t, filepath.WalkDir(dir, func(path string, entry fs.DirEntry, _ error) error {
			info, _ := entry.Info()
			switch {
			case info == nil: // The node has just removed the file.
			case info.IsDir() && path != dir && info.Mode()&0o001 == 0:
				return fs.SkipDir
			case info.Mode().IsRegular() && info.Mode()&0o004 != 0:
				text, err := os.ReadFile(path)
				s.search(path, string(text))
				if !errors.Is(err, fs.ErrNotExist) {
					return err
				}
			}
			return nil
		}))
	}
}

// watchProcessList samples the arguments of all processes until the returned function is called.
func watchProcessList(t *testing.T) (seen func() string) {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	lines := map[string]bool{}
	var sampler sync.WaitGroup
	t.Cleanup(sampler.Wait)
	sampler.Go(func() {
		for timectx.Pause(ctx, 30*time.Millisecond) == nil {
			paths, _ := filepath.Glob("/proc/[0-9]*/cmdline")
			for _, path := range paths {
				if text, err := os.ReadFile(path); err == nil {
					lines[string(bytes.ReplaceAll(text, []byte{0}, []byte{' '}))] = true
				}
			}
		}
	})
	return func() string {
		stop()
		sampler.Wait()
		text := strings.Join(slices.Collect(maps.Keys(lines)), "\n")
		// On a busy host, one sample can take longer than the short commands run.
		require.Contains(t, text, "sleep 2.01")
		return text
	}
}
