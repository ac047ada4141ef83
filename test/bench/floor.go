package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"

	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/test/workload"
)

// floor is the baseline: three PostgreSQL servers without an agent. The benchmark itself reacts to
// each fault, with no detection delay and only the steps that are strictly necessary.
type floor struct {
	machines

	dir     string
	servers map[string]*testbed.PostgresServer
	leader  string
}

func newFloor(dir string, network *testbed.Net) (*floor, error) {
	places, err := hosts(network, names...)
	if err != nil {
		return nil, err
	}
	f := &floor{machines: newMachines(dir, names), dir: dir, servers: make(map[string]*testbed.PostgresServer), leader: names[0]}
	settings := parameters()
	maps.Copy(settings, tunedParameters())
	settings["synchronous_standby_names"] = "ANY 1 (*)"
	for _, name := range names {
		server, err := testbed.NewPostgres(testbed.PostgresConfig{Dir: filepath.Join(dir, name), Host: places[name], Parameters: settings})
		if err != nil {
			return nil, err
		}
		f.servers[name] = server
	}
	return f, nil
}

func (f *floor) start(ctx context.Context) error {
	for _, name := range names {
		if err := os.Mkdir(filepath.Join(f.dir, name), 0o755); err != nil { //nolint:gosec // the PostgreSQL user needs access
			return err
		}
		f.servers[name].Password = f.servers[f.leader].Password // clones inherit the password
	}
	leader := f.servers[f.leader]
	if err := leader.Init(ctx); err != nil {
		return err
	}
	if err := leader.Start(ctx); err != nil {
		return err
	}
	for _, name := range names[1:] {
		if err := f.copy(ctx, name); err != nil {
			return err
		}
	}
	return nil
}

// copy re-clones a node as a standby.
func (f *floor) copy(ctx context.Context, name string) error {
	server, leader := f.servers[name], f.servers[f.leader]
	err := errors.Join(testbed.RemoveAll(filepath.Join(f.dir, name, "data")), os.RemoveAll(filepath.Join(f.dir, name, "run")))
	if err == nil {
		err = server.CopyFrom(ctx, leader.Host(), leader.Port(), leader.Superuser, leader.Password)
	}
	if err == nil {
		err = server.Follow(leader)
	}
	if err == nil {
		err = server.Start(ctx)
	}
	return err
}

func (f *floor) target() workload.Target {
	leader := f.servers[f.leader]
	target := workload.Target{User: leader.Superuser, Password: leader.Password, Database: "postgres"}
	for _, name := range names {
		target.Nodes = append(target.Nodes, workload.Node{Name: name, Host: f.servers[name].Host(), Port: f.servers[name].Port()})
	}
	return target
}

func (f *floor) ready(context.Context) (string, error) { return f.leader, nil }

// killPostmaster kills the server and restarts it in place.
func (f *floor) killPostmaster(ctx context.Context, name string) error {
	return errors.Join(f.servers[name].Kill(), f.servers[name].Start(ctx))
}

func (f *floor) killNode(ctx context.Context, name string) error {
	if err := f.servers[name].Kill(); err != nil {
		return err
	}
	return f.promote(ctx)
}

func (f *floor) freezeNode(ctx context.Context, name string) error {
	if err := f.machines.freezeNode(ctx, name); err != nil {
		return err
	}
	return f.promote(ctx)
}

// thawNode re-clones the node, because nothing would stop the old primary from accepting writes.
func (f *floor) thawNode(ctx context.Context, name string) error {
	if err := f.servers[name].Kill(); err != nil {
		return err
	}
	return f.copy(ctx, name)
}

func (f *floor) revive(context.Context) error { return nil }

func (f *floor) startNode(ctx context.Context, name string) error { return f.copy(ctx, name) }

func (f *floor) switchover(ctx context.Context, leader string) error {
	old := f.servers[leader]
	if _, err := old.Query(ctx, "CHECKPOINT"); err != nil {
		return err
	}
	if err := old.Stop(); err != nil {
		return err
	}
	if err := f.promote(ctx); err != nil {
		return err
	}
	return errors.Join(old.Follow(f.servers[f.leader]), old.Start(ctx))
}

// promote promotes the standby with the most WAL and points the other standby at it.
func (f *floor) promote(ctx context.Context) error {
	best, most := "", ""
	for _, name := range names {
		if name == f.leader {
			continue
		}
		received, err := f.servers[name].Query(ctx, `SELECT lpad((pg_last_wal_receive_lsn() - '0/0')::text, 20, '0')`)
		if err != nil {
			return fmt.Errorf("read the WAL position of %s: %w", name, err)
		}
		if received[0] > most {
			best, most = name, received[0]
		}
	}
	old := f.leader
	f.leader = best
	if _, err := f.servers[best].Query(ctx, `SELECT pg_promote(false)`); err != nil {
		return err
	}
	for _, name := range names {
		if name != old && name != best {
			return f.servers[name].Follow(f.servers[best])
		}
	}
	return nil
}

func (f *floor) components() components { return components{} }

func (f *floor) stop() error {
	var errs []error
	for _, server := range f.servers {
		errs = append(errs, server.Kill())
	}
	return errors.Join(errs...)
}
