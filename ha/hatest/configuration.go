package hatest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
)

// The keys of the cluster configuration that simulated agents apply.
const (
	configMode   = "mode"
	configStrict = "strict"
	// configSources maps nodes to their replication sources. In the daemon, this is a tag of each
	// node.
	configSources = "replicatefrom"
	configCopies  = "clonefrom" // a map whose keys are the preferred clone sources
	configSlots   = "slots"     // permanent slots, by name
)

// goal is the decoded cluster configuration record.
type goal struct {
	mode    quorum.Mode // "" if not set
	strict  *bool       // nil if not set
	sources map[string]string
	copies  map[string]string
	slots   map[string]string
}

func parseGoal(config record.Config) (goal, error) {
	w := goal{}
	for key, to := range map[string]any{configMode: &w.mode, configStrict: &w.strict, configSources: &w.sources, configCopies: &w.copies, configSlots: &w.slots} {
		raw, ok := config.Values[key]
		if !ok {
			continue
		}
		if err := json.Unmarshal(raw, to); err != nil {
			return goal{}, fmt.Errorf("configuration %s: %w", key, err)
		}
	}
	return w, nil
}

// validConfigValue returns false if the incident sets the mode or strictness to an invalid value.
func validConfigValue(i Incident) bool {
	switch i.Verb {
	case configMode:
		return quorum.Mode(i.Args[0]).Valid()
	case configStrict:
		return i.Args[0] == "on" || i.Args[0] == "off"
	default:
		return true
	}
}

// reconfigureDelay is how long an agent takes to apply a new configuration.
const reconfigureDelay = time.Millisecond

// applyConfig returns an Events.Config callback that applies the cluster configuration to a node
// asynchronously, as the daemon does. The own argument holds the node's local settings, which
// supply all other values.
func applyConfig(clk clock.Clock, name string, own ha.Settings, node func() *ha.Node) func(ha.ConfigInfo) {
	return func(info ha.ConfigInfo) {
		if info.Err != nil {
			return
		}
		w, err := parseGoal(info.Record.Value)
		if err != nil {
			return
		}
		settings := own
		settings.Mode = w.mode
		if w.strict != nil {
			settings.Relaxed = !*w.strict
		}
		settings.Tags = record.Tags{ReplicateFrom: w.sources[name], CloneFrom: w.copies[name] != ""}
		settings.Slots, _ = ha.ParseSlots(w.slots)
		clk.AfterFunc(reconfigureDelay, func() { _ = node().Reconfigure(settings) })
	}
}

// configure sets one value in the cluster configuration.
func (d *console) configure(ctx context.Context, key string, value any) error {
	return d.configureAs(ctx, key, func(goal) any { return value })
}

// cascade sets a node's replication source. The source "primary" restores the default.
func (d *console) cascade(ctx context.Context, node, from string) error {
	return d.configureAs(ctx, configSources, func(now goal) any {
		sources := maps.Clone(now.sources)
		if sources == nil {
			sources = map[string]string{}
		}
		sources[node] = from
		if from == "primary" {
			delete(sources, node)
		}
		return sources
	})
}

// configureAs sets one configuration value, which it computes from the current configuration.
func (d *console) configureAs(ctx context.Context, key string, value func(goal) any) error {
	return d.retry(ctx, func(ctx context.Context) error {
		read, err := d.cmd.Config(ctx)
		if err != nil {
			return err
		}
		values := maps.Clone(read.Record.Value.Values)
		if values == nil {
			values = map[string]json.RawMessage{}
		}
		now, err := parseGoal(read.Record.Value)
		if err != nil {
			return err
		}
		values[key] = stored.Encode(value(now))
		_, err = d.cmd.WriteConfig(ctx, read, values, d.agent.Name)
		if errors.Is(err, dcs.ErrConflict) {
			return fmt.Errorf("configuration was changed concurrently: %w", err)
		}
		return err
	})
}

// goal returns the configuration that the cluster should currently have.
func (s *simulation) goal() goal {
	w, err := parseGoal(s.records.Config.Value)
	if err != nil || w.mode == "" {
		w.mode = s.plan.Mode
		if slices.ContainsFunc(s.plan.Incidents, func(i Incident) bool { return i.Verb == configMode }) {
			// If a wipe of the store deleted the configuration record, the recorded mode stays in
			// effect.
			w.mode = s.records.Quorum.Value.Mode
		}
	}
	if w.mode == "" {
		w.mode = quorum.ModeQuorum
	}
	return w
}

// quorumProblem returns how the quorum differs from what the configured mode requires, or "" if it
// does not.
func (s *simulation) quorumProblem() string {
	if len(s.plan.zones) > 0 {
		return s.zoneProblem()
	}
	recorded, mode := s.records.Quorum.Value, s.goal().mode
	members := -1
	for _, name := range s.core() {
		if name == recorded.Primary.Node || s.goal().sources[name] == "" {
			members++
		}
	}
	if mode == quorum.ModeSync {
		members = min(members, 1)
	}
	k := map[quorum.Mode]int{quorum.ModeQuorum: (members + 1) / 2, quorum.ModeSync: members}[mode]
	switch actual := s.servers.cluster.Server(recorded.Primary.Node).Setting; {
	case recorded.Mode != mode:
		return fmt.Sprintf("configured mode is %s, but the recorded mode is %s", mode, recorded.Mode)
	case len(recorded.Members) != members || recorded.K != k:
		return fmt.Sprintf("quorum is incomplete: expected k = %d with %d members, got %v", k, members, recorded.Config)
	case actual.String() != recorded.Setting().String():
		return fmt.Sprintf("synchronous_standby_names is '%s', but the quorum record is %v", actual, recorded.Config)
	}
	return ""
}
