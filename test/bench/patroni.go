package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"go.yaml.in/yaml/v4"

	"github.com/pghad/pghad/internal/test/testbed"
)

// patroniProgram is the default for the -patroni flag. It is an absolute path, because another
// Python installation earlier in PATH may lack Patroni's modules.
const patroniProgram = "/usr/bin/patroni"

// patroniTiming holds the settings of Patroni's dynamic configuration that affect downtime: its
// timeouts and its replication mode.
type patroniTiming struct {
	ttl, loopWait, retryTimeout int // seconds

	failsafe bool
	tuned    bool // also apply tunedParameters
	async    bool // use asynchronous replication instead of strict synchronous mode
}

// patroni is a Patroni cluster.
type patroni struct {
	*agents

	network *testbed.Net
	timing  patroniTiming
	size    mebibytes
	store   *etcd
	api     map[string]int // REST API port of each node
	stale   bool           // the agents need a restart after a store outage
}

func newPatroni(at place, timing patroniTiming) (*patroni, error) {
	nodes, err := newAgents(at.dir, at.network)
	if err != nil {
		return nil, err
	}
	ports, err := testbed.FreePorts(len(names))
	if err != nil {
		return nil, err
	}
	p := &patroni{agents: nodes, network: at.network, timing: timing, size: at.size, api: make(map[string]int)}
	for i, name := range names {
		p.api[name] = ports[i]
	}
	nodes.command = func(name string) *exec.Cmd {
		cmd := nodes.account.Command(at.patroni, p.file(name))
		cmd.Dir = filepath.Join(at.dir, name)
		return cmd
	}
	return p, nil
}

func (p *patroni) file(name string) string { return filepath.Join(p.dir, name, "patroni.yml") }

func (p *patroni) start(ctx context.Context) error {
	var err error
	if p.store, err = startEtcd(ctx, filepath.Join(p.dir, "etcd"), p.network); err != nil {
		return err
	}
	for _, name := range names {
		if err := p.makeDirs(name, "socket"); err != nil {
			return err
		}
		text, err := yaml.Marshal(p.settings(name))
		if err == nil {
			err = os.WriteFile(p.file(name), text, 0o600)
		}
		if err == nil {
			err = p.account.Own(p.file(name))
		}
		if err != nil {
			return fmt.Errorf("configure Patroni: %w", err)
		}
	}
	// Start the first node alone, so that it bootstraps the cluster. In strict mode it cannot
	// commit until another node is streaming.
	if err := p.startNode(ctx, names[0]); err != nil {
		return err
	}
	err = testbed.Until(ctx, 200*time.Millisecond, "the first node to accept connections", func(ctx context.Context) error {
		_, err := testbed.QuerySocket(ctx, p.socket(names[0]), p.ports[names[0]], "SELECT 1")
		return err
	})
	if err == nil {
		err = errors.Join(p.startNode(ctx, names[1]), p.startNode(ctx, names[2]))
	}
	if err == nil {
		err = p.createClientRole(ctx)
	}
	if err != nil {
		return fmt.Errorf("%w; end of the log:\n%s", err, testbed.Tail(p.log(names[0])))
	}
	return nil
}

// settings returns the content of a node's configuration file.
func (p *patroni) settings(name string) map[string]any {
	server := p.size.parameters()
	if p.timing.tuned {
		maps.Copy(server, tunedParameters())
	}
	near := p.hosts[name].Subnet()
	login := func(user string) map[string]string {
		return map[string]string{"username": user, "password": p.password}
	}
	return map[string]any{
		"scope": "bench", "name": name,
		"restapi": map[string]any{"listen": p.at(name, p.api[name]), "connect_address": p.at(name, p.api[name])},
		"etcd3":   map[string]any{"hosts": strings.TrimPrefix(p.store.Endpoints[0], "http://")},
		"bootstrap": map[string]any{
			"dcs": map[string]any{
				"ttl": p.timing.ttl, "loop_wait": p.timing.loopWait, "retry_timeout": p.timing.retryTimeout,
				"synchronous_mode": !p.timing.async, "synchronous_mode_strict": !p.timing.async, "failsafe_mode": p.timing.failsafe,
				"postgresql": map[string]any{"use_pg_rewind": true, "use_slots": true, "parameters": server},
			},
			"initdb": []any{map[string]string{"encoding": "UTF8"}, map[string]string{"locale": "C"}, "data-checksums"},
		},
		"postgresql": map[string]any{
			"listen": p.at(name, p.ports[name]), "connect_address": p.at(name, p.ports[name]),
			"data_dir": p.machines[name].Data, "bin_dir": p.binDir, "pgpass": filepath.Join(p.dir, name, "pgpass"),
			"authentication": map[string]any{"superuser": login("postgres"), "replication": login("replicator"), "rewind": login("rewinder")},
			"parameters":     map[string]string{"unix_socket_directories": p.socket(name)},
			"pg_hba": []string{
				"local all postgres trust", "host all all " + near + " scram-sha-256", "host replication all " + near + " scram-sha-256",
			},
		},
	}
}

// ready implements system. The cluster is ready when it has a leader and a failover candidate.
func (p *patroni) ready(ctx context.Context) (string, error) {
	leader, standby, err := p.roles(ctx)
	if err == nil && (leader == "" || standby == "") {
		err = fmt.Errorf("need a leader and a failover candidate, got %q and %q", leader, standby)
	}
	return leader, err
}

// roles queries any node for the leader and a failover candidate. In synchronous mode, the
// candidate must be the standby that Patroni has recorded as synchronous.
func (p *patroni) roles(ctx context.Context) (leader, standby string, err error) {
	var body []byte
	for _, name := range names {
		if body, err = p.call(ctx, http.MethodGet, name, "cluster", nil); err == nil {
			break
		}
	}
	if err != nil {
		return "", "", err
	}
	var cluster struct {
		Members []struct {
			Name  string `json:"name"`
			Role  string `json:"role"`
			State string `json:"state"`
		} `json:"members"`
	}
	if err := json.Unmarshal(body, &cluster); err != nil {
		return "", "", fmt.Errorf("decode Patroni's /cluster response: %w", err)
	}
	if len(cluster.Members) != len(names) {
		return "", "", fmt.Errorf("Patroni has %d members", len(cluster.Members)) //nolint:staticcheck // Patroni is a proper noun
	}
	successor := "sync_standby"
	if p.timing.async {
		successor = "replica"
	}
	for _, member := range cluster.Members {
		switch {
		case member.State != "running" && member.State != "streaming":
			return "", "", fmt.Errorf("%s is %s", member.Name, member.State)
		case member.Role == "leader":
			leader = member.Name
		case member.Role == successor:
			standby = member.Name
		}
	}
	return leader, standby, nil
}

// call sends a request to the REST API of a node.
func (p *patroni) call(ctx context.Context, method, name, path string, body []byte) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, method, "http://"+p.at(name, p.api[name])+"/"+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	answer, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, err
	}
	defer func() { _ = answer.Body.Close() }() // the body is only read
	text, err := io.ReadAll(answer.Body)
	if err == nil && answer.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s %s on %s: %s: %s", method, path, name, answer.Status, text)
	}
	return text, err
}

func (p *patroni) switchover(ctx context.Context, leader string) error {
	// A node that has just rejoined can briefly be reported as stopped again.
	var standby string
	err := testbed.Until(ctx, 100*time.Millisecond, "a switchover candidate", func(ctx context.Context) (err error) {
		_, standby, err = p.roles(ctx)
		return err
	})
	if err != nil {
		return err
	}
	body, err := json.Marshal(map[string]string{"leader": leader, "candidate": standby})
	if err != nil {
		return err
	}
	_, err = p.call(ctx, http.MethodPost, leader, "switchover", body)
	return err
}

func (p *patroni) components() components { return p.store.components(p.machines) }

// freezeStore also marks the cluster as stale; see revive.
func (p *patroni) freezeStore() (thaw func() error, err error) {
	p.stale = true
	store := p.components().store
	return store.Thaw, store.Freeze()
}

// revive restarts the agents that have exited or, after a store outage, all agents. Otherwise
// Patroni 3.0 may keep an old revision of the sync key and never select a synchronous standby
// again.
func (p *patroni) revive(ctx context.Context) error {
	if p.stale {
		for _, name := range names {
			if err := errors.Join(p.killAgent(ctx, name), p.startNode(ctx, name)); err != nil {
				return err
			}
		}
		p.stale = false
	}
	return p.agents.revive(ctx)
}

func (p *patroni) stop() error {
	err := p.killAll()
	if p.store != nil {
		err = joined(err, p.store.Kill())
	}
	return err
}
