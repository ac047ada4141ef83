package migrate

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"strings"
	"sync"
	"time"
)

// View holds the facts that decide whether a node may take over its server from Patroni.
type View struct {
	File      string // the node's Patroni configuration file
	Name      string // the node's name in Patroni; empty if File does not set it
	Agent     string // the address of the local Patroni REST API; empty if it is not running
	Paused    bool   // Patroni is in maintenance mode
	Leader    string // Patroni's leader; empty if there is none
	Standby   bool   // the local server is a standby
	Created   bool   // the pghad cluster already exists
	Cluster   string // the name of the pghad cluster
	Abandoned bool   // Patroni has started the server since pghad last managed it
}

// Refusal returns the reason why the server cannot be taken over now, with a hint. It returns an
// empty string if the takeover may proceed.
func (v View) Refusal() string {
	leaderIsElsewhere := v.Leader != "" && v.Name != "" && v.Leader != v.Name
	switch {
	case v.Abandoned:
		return "Patroni has managed this server since pghad last did, so pghad's state is outdated; run pghad migrate --undo, and then start pghad again"
	case !v.Paused:
		return "Patroni is not paused and would fail over; run patronictl -c " + v.File + " pause --wait"
	case !v.Created && leaderIsElsewhere:
		return "the primary is on " + v.Leader + "; migrate that node first, and retry here once pghad is running there"
	case !v.Created && v.Standby:
		return "this server is a replica; migrate the primary first, and retry here once pghad is running there"
	case v.Created && !v.Standby:
		return "this server is a primary, but cluster " + v.Cluster + " already has one, possibly from an abandoned migration; " +
			"if this server is the correct primary, run pghad migrate --undo on all nodes, and then start pghad here again"
	case v.Agent != "":
		return "Patroni is still running on this node (at " + v.Agent + "); stop it with systemctl disable --now patroni (PostgreSQL keeps running)"
	}
	return ""
}

// Inspect returns Patroni's state. It reads the cluster state with patronictl, which supports all
// of Patroni's stores, and connects to the local REST API to detect a running Patroni.
func Inspect(ctx context.Context, file string) (View, error) {
	view := View{File: file}
	files, err := Read(file)
	if err != nil {
		return view, fmt.Errorf("%w; specify Patroni's configuration file, which must be readable by the user that runs pghad", err)
	}
	own, err := parseFiles(files)
	if err != nil {
		return view, fmt.Errorf("%s: %w", file, err)
	}
	view.Name, _ = textOf(own["name"])
	var config, list []byte
	var errConfig, errList error
	var wait sync.WaitGroup // Each call starts a Python interpreter, which is slow.
	wait.Go(func() { config, errConfig = patronictl(ctx, file, "show-config") })
	wait.Go(func() { list, errList = patronictl(ctx, file, "list", "-f", "json") })
	wait.Wait()
	if err := cmp.Or(errConfig, errList); err != nil {
		return view, err
	}
	dynamic, err := parseDocument(config)
	if err != nil {
		return view, fmt.Errorf("could not parse the output of patronictl show-config: %w", err)
	}
	view.Paused = (&setting{value: dynamic["pause"]}).isTrue()
	var members []struct {
		Member string `json:"Member"`
		Role   string `json:"Role"`
	}
	if err := json.Unmarshal(list, &members); err != nil {
		return view, fmt.Errorf("could not parse the output of patronictl list: %w", err)
	}
	for _, member := range members {
		if member.Role == "Leader" {
			view.Leader = member.Member
		}
	}
	restapi, _ := own["restapi"].(document)
	advertised, _ := textOf(restapi["connect_address"])
	listen, _ := textOf(restapi["listen"])
	if api := cmp.Or(advertised, listen); isListening(ctx, api) {
		view.Agent = api
	}
	return view, nil
}

// patronictl runs a patronictl command and returns its output.
func patronictl(ctx context.Context, file string, args ...string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	text, err := exec.CommandContext(ctx, "patronictl", append([]string{"-c", file}, args...)...).Output() //nolint:gosec // the path comes from the configuration
	if failed, ok := errors.AsType[*exec.ExitError](err); ok {
		return nil, fmt.Errorf("patronictl %s: %w: %s", strings.Join(args, " "), err, lastLine(string(failed.Stderr)))
	}
	if err != nil {
		return nil, fmt.Errorf("could not determine the state of the Patroni cluster: %w", err)
	}
	return text, nil
}

// isListening reports whether address accepts TCP connections.
func isListening(ctx context.Context, address string) bool {
	if address == "" {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", address)
	if err != nil {
		return false
	}
	_ = conn.Close() // nothing was sent
	return true
}

func lastLine(text string) string {
	lines := strings.Split(strings.TrimSpace(text), "\n")
	return lines[len(lines)-1]
}
