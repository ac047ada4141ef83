package processes_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/test/testbed"
)

// guide runs the command blocks of a documentation section in order, on the nodes that the test
// specifies. It emulates sudo and systemctl. TestManual in the lifecycle package runs the commands
// unchanged, and verifies that none is left out.
type guide struct {
	c      *cluster
	page   string
	yaml   string // the section's first YAML block
	blocks [][]string
	// env holds additional environment variables for programs other than pghad.
	env []string
	// vary replaces the page's example values in a command before it runs.
	vary *strings.Replacer
}

// follow parses a section of a documentation page, from the given heading to the next one.
func (c *cluster) follow(page, heading string) *guide {
	c.t.Helper()
	text, err := os.ReadFile(filepath.Join("../../../../docs", page))
	require.NoError(c.t, err)
	_, section, found := strings.Cut(string(text), "\n"+heading+"\n")
	require.True(c.t, found, "%s has no heading %q", page, heading)
	section, _, _ = strings.Cut(section, "\n## ")
	g := &guide{c: c, page: page, vary: strings.NewReplacer()}
	fences := strings.Split(section, "```") // odd elements are code blocks
	for i := 1; i < len(fences); i += 2 {
		language, text, _ := strings.Cut(fences[i], "\n")
		switch {
		case language == "yaml" && g.yaml == "":
			g.yaml = text
		case language == "": // shell commands
			var commands []string
			for line := range strings.Lines(text) {
				if line = strings.TrimSpace(line); line != "" {
					commands = append(commands, line)
				}
			}
			g.blocks = append(g.blocks, commands)
		}
	}
	return g
}

// without drops the blocks whose first command contains one of the fragments.
func (g *guide) without(fragments ...string) *guide {
	for _, fragment := range fragments {
		g.blocks = slices.DeleteFunc(g.blocks, func(block []string) bool { return strings.Contains(block[0], fragment) })
	}
	return g
}

// next runs the next block on each of the nodes in turn and returns the output of the last command.
func (g *guide) next(nodes ...string) (out string) {
	g.c.t.Helper()
	require.NotEmpty(g.c.t, g.blocks, "%s has fewer command blocks than this test expects", g.page)
	for _, node := range nodes {
		for _, command := range g.blocks[0] {
			var err error
			began := time.Now()
			out, err = g.run(node, g.vary.Replace(command))
			g.c.t.Logf("%s: %s (%s)\n%s", node, command, time.Since(began).Round(100*time.Millisecond), out)
			require.NoError(g.c.t, err, "%s: %s", node, command)
		}
	}
	g.blocks = g.blocks[1:]
	return out
}

// end asserts that all blocks have been run.
func (g *guide) end() {
	g.c.t.Helper()
	require.Empty(g.c.t, g.blocks, "%s has commands that this test does not run", g.page)
}

// start starts a node and waits until it is running, as systemctl does. The procedures rely on this:
// a node that starts before a restore or rollback is recorded still uses its own data.
func (g *guide) start(node string) error {
	if err := g.c.StartNode(node); err != nil {
		return err
	}
	g.c.awaitRecords("the start of "+node, func(r record.Cluster) bool {
		_, published := r.Member(node)
		return published
	})
	return nil
}

func (g *guide) run(node, command string) (string, error) {
	ctx, cancel := context.WithTimeout(g.c.t.Context(), 2*waitTimeout)
	defer cancel()
	command, asServer := strings.CutPrefix(command, "sudo -u postgres ")
	command = strings.TrimPrefix(command, "sudo ")
	switch command {
	case "systemctl stop pghad":
		return "", g.c.StopAgent(ctx, node)
	case "systemctl start pghad":
		return "", g.start(node)
	}
	file, err := g.c.ConfigFile(node)
	if err != nil {
		return "", err
	}
	binary, err := buildProgram()
	if err != nil {
		return "", err
	}
	if asServer && os.Geteuid() == 0 {
		command = "setpriv --reuid=postgres --regid=postgres --init-groups " + command
	}
	shell := exec.CommandContext(ctx, "bash", "-c", command)
	shell.Env = append(testbed.AgentEnv(), "PATH="+filepath.Dir(binary)+":"+os.Getenv("PATH"), "PGHAD_CONFIG="+file)
	shell.Env = append(shell.Env, g.env...)
	output, err := shell.CombinedOutput()
	if err != nil {
		return string(output), fmt.Errorf("%w: %s", err, output)
	}
	return string(output), nil
}
