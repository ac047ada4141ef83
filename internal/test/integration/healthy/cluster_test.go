package healthy_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/test/workload"
)

const (
	servers = "servers"
	witness = "witness"

	// setupTimeout limits the steps that no rule limits.
	setupTimeout = 2 * time.Minute
	pollInterval = 500 * time.Millisecond

	appName      = "shop" // the application's role and database
	postgresPort = 5432
	diskLimits   = "size=4G,nr_inodes=20000"
)

// setup describes the cluster that a case needs.
type setup struct {
	layout       string
	instrumented bool // see instrument
}

// cluster is a cluster from `pghad init`, with the default timing and a running application. It is
// healthy between two cases.
type cluster struct {
	*testbed.Cluster
	setup

	dir, binDir string
	witness     string // the witness's name, if there is one
	account     testbed.Account
	network     *testbed.Net
	logins      map[string]*pgconn.Config // the application's login, by server
	app         application
	writers     sync.WaitGroup
}

// start creates and starts the cluster. The caller must cancel ctx and call stop even if it fails.
func (c *cluster) start(ctx context.Context, binary string) error {
	setup, cancel := context.WithTimeout(ctx, setupTimeout)
	defer cancel()
	if err := c.create(setup, binary); err != nil {
		return err
	}
	records, err := c.Launch(setup, quorum.ModeQuorum)
	if err != nil {
		return err
	}
	primary, target := records.Leader.Holder, c.Target()
	target.User, target.Database, target.ConnectTimeout = appName, appName, commitTimeout
	refused, err := c.Try(setup, primary, []string{
		fmt.Sprintf("CREATE ROLE %s LOGIN PASSWORD '%s'", appName, target.Password),
		fmt.Sprintf("CREATE DATABASE %s OWNER %[1]s", appName),
		"CREATE TABLE report ()",
		"CHECKPOINT",
	})
	if err := errors.Join(append(refused, err)...); err != nil {
		return err
	}
	c.logins = map[string]*pgconn.Config{}
	for _, name := range c.Servers() {
		login, err := target.Config(name)
		if err != nil {
			return err
		}
		login.TLSConfig = &tls.Config{InsecureSkipVerify: true} // as with sslmode=require
		c.logins[name] = login
		c.writers.Go(func() { c.app.writeTo(ctx, name, login) })
	}
	if err := c.app.load.CreateTables(setup, c.logins[primary]); err != nil {
		return err
	}
	return c.awaitHealed(setup)
}

func (c *cluster) create(ctx context.Context, binary string) (err error) {
	if c.account, err = testbed.ServerAccount(); err != nil {
		return err
	}
	c.Cluster, err = testbed.NewInitCluster(ctx, func(cfg *testbed.ClusterConfig) error {
		c.dir, c.network = cfg.Dir, cfg.Net
		cfg.Binary, cfg.BinDir = binary, c.binDir
		cfg.Parameters = map[string]string{
			"shared_buffers": "16MB", "max_connections": "40",
			"autovacuum_naptime": "1h", // analyzing a catalog deletes the relation cache's init files
		}
		if c.layout == witness {
			c.witness, cfg.Witnesses = "c", []string{"c"}
		}
		if c.instrumented {
			return c.instrument(cfg)
		}
		return nil
	})
	if err != nil {
		return err
	}
	for _, name := range c.Servers() {
		if err := prepareHost(ctx, filepath.Join(c.dir, name)); err != nil {
			return err
		}
	}
	return nil
}

// prepareHost moves a server's directory to a file system of its own, and makes pg_hba.conf read
// the application's role from a file.
func prepareHost(ctx context.Context, dir string) error {
	err := run(exec.CommandContext(ctx, "sh", "-ec", `mv "$0" "$0.init"; mkdir "$0"; mount -t tmpfs -o "$1" tmpfs "$0"; cp -a "$0.init/." "$0"`, dir, diskLimits))
	if err != nil {
		return err
	}
	config, roles := filepath.Join(dir, "pghad.yaml"), filepath.Join(dir, "roles")
	text, err := os.ReadFile(config)
	if err != nil {
		return err
	}
	text = bytes.Replace(text, []byte("host all client "), []byte("host all client,@../roles "), 1)
	return errors.Join(os.WriteFile(roles, []byte(appName+"\n"), 0o644), os.WriteFile(config, text, 0o600))
}

func run(cmd *exec.Cmd) error {
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", cmd, err, out)
	}
	return nil
}

func (c *cluster) stop(ctx context.Context) error {
	c.writers.Wait()
	return c.Destroy(ctx)
}

func without(names []string, name string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(other string) bool { return other == name })
}

func (c *cluster) awaitCommit(ctx context.Context) error {
	start := time.Now()
	return testbed.Until(ctx, pollInterval, "a commit", func(context.Context) error {
		if len(c.app.commitsSince(start)) == 0 {
			return workload.ErrNoPrimary
		}
		return nil
	})
}

// awaitHealed waits until the application commits, every server has every acknowledged row, and the
// cluster is complete and reported as healthy.
func (c *cluster) awaitHealed(ctx context.Context) error {
	if err := c.awaitCommit(ctx); err != nil {
		return err
	}
	_, err := c.AwaitHealthy(ctx, testbed.Goal{Interval: 2 * time.Second, Check: func(ctx context.Context, _ stored.Cluster) error {
		for _, name := range c.Servers() {
			if err := c.app.load.Verify(ctx, c.logins[name]); err != nil { // a replica may only be lagging
				return fmt.Errorf("%s: %w", name, err)
			}
		}
		health, err := c.Health(ctx)
		if err == nil && !health.Healthy {
			err = fmt.Errorf("not reported as healthy: %v", health.Warnings)
		}
		return err
	}})
	return err
}
