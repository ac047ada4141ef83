package processes_test

import (
	"context"
	"fmt"
	"os/exec"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/testbed"
)

// runOn runs a program with a node's configuration and socket, and returns both of its outputs.
func (c *cluster) runOn(node, path string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(c.t.Context(), 2*waitTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, path, args...)
	cmd.Env = append(append(testbed.AgentEnv(), c.socketOf(node)...), "PGHAD_CONFIG="+c.configFile(node))
	output, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%v on %s: %w: %s", args, node, err, output)
	}
	return string(output), err
}

func (c *cluster) pghadOn(node string, args ...string) string {
	c.t.Helper()
	output, err := c.runOn(node, program(c.t), args...)
	require.NoError(c.t, err)
	return output
}

// requireRefusal runs a pghad command that must fail and mention a text.
func (c *cluster) requireRefusal(mention, node string, args ...string) {
	c.t.Helper()
	_, err := c.runOn(node, program(c.t), args...)
	require.ErrorContains(c.t, err, mention)
}

func (c *cluster) stopInOrder(nodes ...string) {
	c.t.Helper()
	for _, node := range nodes {
		require.NoError(c.t, c.StopAgent(c.waitCtx(), node))
	}
}

// startInOrder waits for each node, because one that starts before a restore or rollback is recorded
// still uses its own data.
func (c *cluster) startInOrder(nodes ...string) {
	c.t.Helper()
	for _, node := range nodes {
		require.NoError(c.t, c.StartNode(node))
		c.awaitRecords("the start of "+node, func(r stored.Cluster) bool {
			_, published := r.Member(node)
			return published
		})
	}
}

func (c *cluster) upgradeOffline(primary string, options ...string) {
	c.t.Helper()
	c.pghadOn(primary, "maintenance", "enable", "--wait")
	c.stopInOrder(primary)
	c.pghadOn(primary, append([]string{"upgrade", "--yes"}, options...)...)
	c.startInOrder(primary)
}
