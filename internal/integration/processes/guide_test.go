package processes_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/testbed"
)

// guide plays a page of the documentation: each block of commands, in their order, on the nodes that it is for.
type guide struct {
	c      *cluster
	page   string
	yaml   string // the configuration that the section asks for
	blocks [][]string
	// env are variables for programs that are not pghad.
	env []string
	// vary changes a command before it is run, where the page has an example.
	vary *strings.Replacer
}

// follow reads a section of a page, from its heading to the next one.
func (c *cluster) follow(page, heading string) *guide {
	c.t.Helper()
	text, err := os.ReadFile(filepath.Join("../../../docs", page))
	require.NoError(c.t, err)
	_, section, found := strings.Cut(string(text), "\n"+heading+"\n")
	require.True(c.t, found, "%s has no %q", page, heading)
	section, _, _ = strings.Cut(section, "\n## ")
	g := &guide{c: c, page: page, vary: strings.NewReplacer()}
	fences := strings.Split(section, "```") // every second part is in a block
	for i := 1; i < len(fences); i += 2 {
		language, text, _ := strings.Cut(fences[i], "\n")
		switch {
		case language == "yaml" && g.yaml == "":
			g.yaml = text
		case language == "": // what a reader types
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

// next plays the next block on some nodes, one after the other, and returns what the last command has said.
func (g *guide) next(nodes ...string) (said string) {
	g.c.t.Helper()
	require.NotEmpty(g.c.t, g.blocks, "%s has fewer commands than this test", g.page)
	for _, node := range nodes {
		for _, command := range g.blocks[0] {
			var err error
			began := time.Now()
			said, err = g.run(node, g.vary.Replace(command))
			g.c.t.Logf("%s: %s (%s)\n%s", node, command, time.Since(began).Round(100*time.Millisecond), said)
			require.NoError(g.c.t, err, "%s: %s", node, command)
		}
	}
	g.blocks = g.blocks[1:]
	return said
}

// end requires that every command was played.
func (g *guide) end() {
	g.c.t.Helper()
	require.Empty(g.c.t, g.blocks, "%s has commands that this test does not play", g.page)
}

func (g *guide) run(node, command string) (string, error) {
	ctx, cancel := context.WithTimeout(g.c.t.Context(), 2*patience)
	defer cancel()
	switch command {
	case "systemctl stop pghad":
		return "", g.c.StopAgent(ctx, node)
	case "systemctl start pghad":
		return "", g.c.StartNode(node)
	}
	file, err := g.c.ConfigFile(node)
	if err != nil {
		return "", err
	}
	binary, err := program()
	if err != nil {
		return "", err
	}
	command, asServer := strings.CutPrefix(command, "sudo -u postgres ")
	if asServer && os.Geteuid() == 0 && !strings.HasPrefix(command, "pghad ") { // which reads a file of this test's user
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

// TestGuideCommands checks the reader of the pages.
func TestGuideCommands(t *testing.T) {
	t.Parallel()
	g := (&cluster{t: t}).follow("upgrade.md", "## Major version upgrades")
	require.Equal(t, []string{"sudo -u postgres pghad upgrade --check"}, g.blocks[0])
	require.Len(t, g.blocks[1], 4)
}
