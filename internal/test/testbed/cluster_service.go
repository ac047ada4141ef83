package testbed

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
)

// byService creates the node's server with pg_createcluster. It extends the node's settings
// with the start and stop commands that Debian's systemd unit runs.
func (c *Cluster) byService(node *clusterNode, first bool, settings map[string]any) error {
	version, root := filepath.Base(filepath.Dir(c.cfg.BinDir)), filepath.Join(node.dir, "etc")
	if err := c.account.MakeDir(root); err != nil {
		return err
	}
	place := "PG_CLUSTER_CONF_ROOT=" + root
	create := c.account.Command("/usr/bin/pg_createcluster", "-d", node.data(), "-s", node.socket(), "-l", node.server(),
		"-p", strconv.Itoa(node.port), "--start-conf=manual", version, node.name, "--", "--locale=C", "-U", "postgres")
	create.Env = append(create.Env, place)
	if output, err := create.CombinedOutput(); err != nil {
		return fmt.Errorf("pg_createcluster: %w: %s", err, output)
	}
	file := filepath.Join(root, version, node.name, "postgresql.conf")
	text, err := os.ReadFile(file) //nolint:gosec // our own directory
	if err != nil {
		return err
	}
	text = fmt.Appendf(text, "external_pid_file = '%s'\ninclude '%s'\n", filepath.Join(node.dir, "pid"), filepath.Join(node.data(), "postgresql.conf"))
	if err := os.WriteFile(file, text, 0o600); err != nil {
		return err
	}
	if first {
		settings["bootstrap_from"] = "existing"
		settings["existing"] = map[string]string{"config_file": file}
	} else if err := os.RemoveAll(node.data()); err != nil {
		return err
	}
	command := func(action string) []string {
		return []string{"env", place, "/usr/bin/pg_ctlcluster", "--skip-systemctl-redirect", version, node.name, action}
	}
	section(settings, "postgres")["commands"] = map[string][]string{"start": command("start"), "stop": command("stop")}
	return nil
}
