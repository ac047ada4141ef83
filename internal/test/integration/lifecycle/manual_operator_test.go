package lifecycle_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// operator types commands from the manual as the user admin, and records which ones have succeeded.
type operator struct {
	*cluster
	sections map[string]section
	title    string              // the section that the operator is reading
	ran      map[string][]string // the commands by section
}

func newOperator(t *testing.T) *operator {
	t.Helper()
	o := &operator{cluster: newStockCluster(t), sections: readManual(t), ran: map[string][]string{}}
	// A home directory is private on current distributions, so `sudo -u postgres` cannot enter it.
	o.prepareImage(`chmod 700 home/admin`)
	return o
}

// prepareImage runs a script in the root directory of the hosts' image, with the cache as $1. No
// host may have started yet.
func (o *operator) prepareImage(script string) {
	o.t.Helper()
	s, _ := o.site.(*containers) // the manual needs systemd
	o.check(shell(o.t.Context(), `cd "$2"; `+script, s.cache, s.root))
}

// in returns an operator who reads the given section.
func (o *operator) in(title string) *operator {
	reader := *o
	reader.title = title
	return &reader
}

// find returns the only command of the section that ends with the fragment, or else the only one
// that contains it.
func (o *operator) find(fragment string) string {
	o.t.Helper()
	commands := o.sections[o.title].commands
	for _, matches := range []func(string, string) bool{strings.HasSuffix, strings.Contains} {
		found := slices.DeleteFunc(slices.Clone(commands), func(line string) bool { return !matches(line, fragment) })
		if len(found) == 1 {
			return found[0]
		}
	}
	o.check(fmt.Errorf("%q does not identify one of the commands in %q: %q", fragment, o.title, commands))
	return ""
}

// run types the section's command that the fragment identifies, and returns its output. The
// replacements are pairs of a placeholder or example value and the value to type instead.
func (o *operator) run(n *node, fragment string, replacements ...string) string {
	o.t.Helper()
	line := o.find(fragment)
	output := o.typeLine(n, strings.NewReplacer(replacements...).Replace(line))
	if !slices.Contains(o.ran[o.title], line) {
		o.ran[o.title] = append(o.ran[o.title], line)
	}
	return output
}

// runOn runs a command on one host after the other.
func (o *operator) runOn(nodes []*node, fragment string) {
	o.t.Helper()
	for _, n := range nodes {
		o.run(n, fragment)
	}
}

// answers maps the prompts that the operator expects to what the operator types.
var answers = map[string]string{
	"Type yes to continue: ":   "yes\n",
	"[Y/n] ":                   "y\n",
	"(yes/no/[fingerprint])? ": "yes\n",
	"--More--":                 "q",
	"(END)":                    "q",
	"postgres=# ":              "SELECT 'in recovery: ' || pg_is_in_recovery() \\g\\q\n",
}

var terminalControls = regexp.MustCompile(`\x1b\[[0-9;?]*[A-Za-z]|\r`)

// terminal collects the output of a command and answers its prompts. Typing ahead would not work,
// because sudo and ssh discard pending input.
type terminal struct {
	keyboard io.Writer
	screen   bytes.Buffer
	answered int // the length of the text at the last prompt
}

func (t *terminal) text() string { return terminalControls.ReplaceAllString(t.screen.String(), "") }

func (t *terminal) Write(output []byte) (int, error) {
	t.screen.Write(output)
	text := t.text()
	for prompt, answer := range answers {
		if len(text) > t.answered && strings.HasSuffix(text, prompt) {
			t.answered = len(text)
			_, _ = io.WriteString(t.keyboard, answer) // the command may have exited
		}
	}
	return len(output), nil
}

// typeLine runs a command line in a login shell of the user admin, at a terminal. It fails the test
// if the command fails.
func (o *operator) typeLine(n *node, line string) string {
	o.t.Helper()
	ctx, cancel := context.WithTimeout(o.t.Context(), 2*waitTimeout)
	defer cancel()
	o.notef("%s$ %s", n.name, line)
	cmd := n.command(ctx, "runuser", "--login", "admin", "--pty", "--command", "stty rows 50 columns 200; export MANPAGER=cat; "+line)
	keyboard, err := cmd.StdinPipe()
	o.check(err)
	term := &terminal{keyboard: keyboard}
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = term, term, time.Second
	err = cmd.Run()
	o.notef("%s", term.text())
	if err != nil && !errors.Is(err, exec.ErrWaitDelay) {
		o.check(fmt.Errorf("%s$ %s: %w: %s", n.name, line, err, term.text()))
	}
	return strings.TrimSpace(term.text())
}

// contains fails the test unless the output of a command contains the text.
func (o *operator) contains(output, text string) {
	o.t.Helper()
	if !strings.Contains(output, text) {
		o.check(fmt.Errorf("the output lacks %q: %s", text, output))
	}
}

// installHost starts a host at 10.0.0.NUMBER and installs the package.
func (o *operator) installHost(name string, number int) *node {
	o.t.Helper()
	n := o.newHost(name, "10.0.0."+strconv.Itoa(number))
	o.in("install.md: Installing the package").run(n, "apt install", "amd64", runtime.GOARCH)
	return n
}

// createCluster creates the cluster of docs/install.md and starts the client.
func (o *operator) createCluster() (db1, db2, db3 *node) {
	o.t.Helper()
	db1, db2, db3 = o.installHost("db1", 11), o.installHost("db2", 12), o.installHost("db3", 13)
	o.in("install.md: Creating a cluster").run(db1, "pghad init")
	o.startLedger(db1, db2, db3)
	return db1, db2, db3
}

// startLedger starts the client on a cluster that was created on db1.
func (o *operator) startLedger(db1, db2, db3 *node) {
	o.t.Helper()
	o.nodes, o.authority = []*node{db1, db2, db3}, db1
	o.awaitHealthy()
	o.sql(db1, "CREATE TABLE ledger (id int PRIMARY KEY); ALTER TABLE ledger OWNER TO orders")
	o.startClient()
	o.awaitWrite()
}

var printedJoin = regexp.MustCompile(`(?m)^  (scp|sudo pghad join) .*`)

// installBundles types the commands that the output of another command gives for its bundles.
func (o *operator) installBundles(n *node, output string) {
	o.t.Helper()
	o.contains(output, "pghad join")
	for _, line := range printedJoin.FindAllString(output, -1) {
		o.typeLine(n, line)
	}
}

// editFile replaces the first occurrence of a text in a node's configuration file.
func (o *operator) editFile(n *node, old, replacement string) {
	o.t.Helper()
	text, err := os.ReadFile(n.path(configFile))
	o.check(err)
	o.contains(string(text), old)
	o.check(os.WriteFile(n.path(configFile), bytes.Replace(text, []byte(old), []byte(replacement), 1), 0o644))
}

// restartAgents restarts pghad on one node at a time, with the section's command.
func (o *operator) restartAgents() {
	o.t.Helper()
	for _, n := range o.primaryLast() {
		o.run(n, "systemctl restart pghad")
		o.awaitHealthy()
	}
}

// verifyLedger verifies that the cluster is healthy, that the application can write, and that every
// database server has the right version and exactly the rows of the model.
func (o *operator) verifyLedger() {
	o.t.Helper()
	o.awaitHealthy()
	o.updateClient()
	o.awaitWrite()
	o.client.paused(func() {
		for _, n := range o.servers() {
			o.until(n.name+" to have the right version and rows", func() error {
				values, err := o.query(n, "SELECT id FROM ledger")
				found := make([]int, len(values))
				for i, value := range values {
					found[i], _ = strconv.Atoi(value) // the column is an integer
				}
				return errors.Join(err, o.client.rows.compare(found),
					o.expect(n, "SELECT current_setting('server_version_num')::int / 10000", strconv.Itoa(o.major)))
			})
		}
	})
}

// verifyRestart verifies that an action starts a new server on each of the nodes.
func (o *operator) verifyRestart(action func(), nodes ...*node) {
	o.t.Helper()
	before := o.sql(nodes[0], "SELECT now()")
	action()
	o.awaitHealthy()
	for _, n := range nodes {
		o.check(o.expect(n, "SELECT pg_postmaster_start_time() > '"+before+"'", "t"))
	}
}

// verifyWebLogin verifies that a node serves the web UI over HTTPS to the user pghad.
func (o *operator) verifyWebLogin(n *node, password string) {
	o.t.Helper()
	authority, err := os.ReadFile(n.path("/etc/pghad/ca.crt"))
	o.check(err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(authority)
	request, err := http.NewRequestWithContext(o.t.Context(), http.MethodGet, "https://"+n.address+":8008/ui", http.NoBody)
	o.check(err)
	request.SetBasicAuth("pghad", password)
	browser := http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}}
	response, err := browser.Do(request)
	o.check(err)
	o.check(response.Body.Close())
	o.equal("200 OK", response.Status)
}

// awaitNoOldData waits until every node has deleted the data from before a restore or upgrade.
func (o *operator) awaitNoOldData() {
	o.t.Helper()
	for _, n := range o.nodes {
		o.until(n.name+" to delete its old data", func() error {
			_, _, err := o.output(n, "sh", "-c", "! ls -d "+dataDir+".former-*")
			return err
		})
	}
}
