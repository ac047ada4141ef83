package testbed

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"
)

// NewInitCluster creates a cluster from `pghad init` without starting it, for a test that uses many
// clusters in turn. The cluster has its own directory and Net, and WAL segments of 1 MB. The configure
// function completes the configuration. The caller must call Destroy.
func NewInitCluster(ctx context.Context, configure func(*ClusterConfig) error) (c *Cluster, err error) {
	cfg := ClusterConfig{Init: true, Store: &Store{Kind: StoreEmbedded}, Env: []string{"PGHAD_INITDB_ARGUMENTS=--wal-segsize=1"}}
	if cfg.Dir, err = MakeDir("pghad-cluster-"); err != nil {
		return nil, err
	}
	if cfg.Net, err = NewNet(ctx); err != nil {
		return nil, errors.Join(err, RemoveAll(cfg.Dir))
	}
	if err = configure(&cfg); err == nil {
		c, err = NewCluster(cfg)
	}
	if err != nil {
		return nil, errors.Join(err, cfg.Net.Close(), RemoveAll(cfg.Dir))
	}
	return c, nil
}

// Destroy kills a cluster from NewInitCluster, and removes its network and its files. It does nothing
// if c is nil.
func (c *Cluster) Destroy(ctx context.Context) error {
	if c == nil {
		return nil
	}
	return errors.Join(c.Kill(), c.cfg.Net.Close(), Sweep(ctx, c.cfg.Dir))
}

// initNodes creates the nodes' files with `pghad init` and `pghad join`, and then adds the settings
// that a Cluster relies on.
func (c *Cluster) initNodes() error {
	if c.cfg.Net == nil || c.cfg.Store.Kind != StoreEmbedded || c.cfg.Service || c.cfg.Follows != nil {
		return errors.New("ClusterConfig.Init requires Net and the embedded store, and supports neither Service nor Follows")
	}
	site := Site{Dir: c.cfg.Dir, Binary: c.cfg.Binary, Account: c.account, Net: c.cfg.Net}
	binDir := func(string) string { return c.cfg.BinDir }
	if err := site.Init(Layout{Cluster: clusterName, Names: c.cfg.Names, Witnesses: c.cfg.Witnesses, Zones: c.cfg.Zones, BinDir: binDir}); err != nil {
		return err
	}
	for _, node := range c.nodes {
		if err := errors.Join(c.account.MakeDir(node.socket()), c.amend(node)); err != nil {
			return fmt.Errorf("could not change the configuration of %s: %w", node.name, err)
		}
	}
	dir := filepath.Dir(c.CAFile())
	password, err := os.ReadFile(filepath.Join(dir, "replication-password")) //nolint:gosec // written by pghad init
	if err != nil {
		return err
	}
	c.replication = strings.TrimSpace(string(password))
	c.cfg.Store.TLS, err = Certificate{CA: c.CAFile(), Cert: filepath.Join(dir, "node.crt"), Key: filepath.Join(dir, "node.key")}.Config()
	return err
}

// CAFile returns the first node's copy of the CA certificate, or "" unless ClusterConfig.Init is
// set.
func (c *Cluster) CAFile() string {
	if !c.cfg.Init {
		return ""
	}
	return filepath.Join(c.nodes[0].dir, "pghad", "ca.crt")
}

// amend adds the cluster's directories, parameters, client rule, mode and timing to a generated
// configuration file. It also notes the node's store member, if it has one.
func (c *Cluster) amend(node *clusterNode) error {
	text, err := os.ReadFile(node.config())
	if err != nil {
		return err
	}
	var file map[string]any
	if err := yaml.Unmarshal(text, &file); err != nil {
		return err
	}
	postgres := section(file, "postgres")
	postgres["state_dir"] = node.state()
	if !node.witness {
		rules, _ := postgres["hba"].([]any)
		postgres["hba"], postgres["socket_dir"], postgres["log"] = append(rules, clientRule(node)), node.socket(), node.server()
		for name, value := range c.cfg.Parameters {
			section(postgres, "parameters")[name] = value
		}
	}
	for key, value := range c.settings(node, false) {
		if slices.Contains([]string{"log", "mode", "timing", "witness"}, key) {
			file[key] = value
		}
	}
	if embedded, has := section(file, "dcs")["embedded"].(map[string]any); has {
		embedded["data_dir"] = filepath.Join(node.dir, "etcd")
		c.cfg.Store.Endpoints = append(c.cfg.Store.Endpoints, fmt.Sprint(embedded["listen"]))
	}
	if text, err = yaml.Dump(file); err != nil {
		return err
	}
	return os.WriteFile(node.config(), text, 0o600)
}

// section returns the mapping under a key, which it creates if necessary.
func section(parent map[string]any, key string) map[string]any {
	if _, has := parent[key].(map[string]any); !has {
		parent[key] = map[string]any{}
	}
	child, _ := parent[key].(map[string]any)
	return child
}
