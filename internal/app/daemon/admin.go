package daemon

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/preflight"
	"github.com/pghad/pghad/internal/stored"
)

// initOperator creates the operator through which the node and its API clients change the cluster.
func (s *settings) initOperator(store dcs.Store) error {
	cfg := s.checked.Load()
	keys, err := record.NewKeys(cfg.Namespace, cfg.Cluster)
	if err != nil {
		return err
	}
	s.operator, err = admin.NewOperator(admin.OperatorConfig{Store: store, Keys: keys, Timing: s.timing, Logger: s.logger})
	return err
}

// withAdmin adds the endpoints that change the cluster or this node to the REST API.
func (s *settings) withAdmin(node api.ServerKeeper) func(*api.HandlerConfig) error {
	return func(served *api.HandlerConfig) error {
		served.Server = node
		served.ConfigRules = s.rules
		served.Operator = s.operator
		served.Reload = s.requestReload
		served.CheckReload = s.checkFile
		return nil
	}
}

// checkFile returns the error that a reload of the configuration file would report. It also returns
// one for a new access rule that would have no effect, because the user expects the reload to apply it.
func (s *settings) checkFile() error {
	if s.read == nil {
		return nil
	}
	running := s.current.Load()
	wanted, err := s.read()
	if err == nil {
		wanted, err = wanted.WithRecord(running.Record())
	}
	if err != nil {
		return errors.New(strings.ReplaceAll(err.Error(), "\n", "; "))
	}
	known := running.OverriddenRules()
	if slices.ContainsFunc(wanted.OverriddenRules(), func(rule string) bool { return !slices.Contains(known, rule) }) {
		return &config.Error{Problems: wanted.OverriddenRuleWarnings()}
	}
	return nil
}

// reloadWait limits how long POST /reload waits for the reload, which may have to test parameters.
const reloadWait = 10 * time.Second

// requestReload triggers a reload of the configuration file, like SIGHUP. It returns when the reload is
// done or reloadWait has passed, so that the caller finds the new settings in effect.
func (s *settings) requestReload() {
	ctx, cancel := context.WithTimeout(context.Background(), reloadWait)
	defer cancel()
	// The loop runs one task at a time, so an empty channel means that the reload has finished.
	defer func() {
		for pending := true; pending && ctx.Err() == nil; {
			s.inLoop(ctx, func() { pending = len(s.reloads) > 0 })
		}
	}()
	select {
	case s.reloads <- struct{}{}:
	default: // A reload is already pending.
	}
}

// rules implements api.ConfigRules. It rejects the same changes as pghad edit-config.
func (s *settings) rules(now record.Config, body []byte, replace bool) (map[string]json.RawMessage, error) {
	after, err := recordAfter(now, body, replace)
	if err == nil {
		var cfg *config.Config
		if cfg, err = s.checked.Load().WithRecord(after); err == nil {
			err = s.checkRecord(cfg)
		}
	}
	if err != nil {
		return nil, errors.New(strings.ReplaceAll(err.Error(), "\n", "; "))
	}
	return after.Values(), nil
}

func recordAfter(now record.Config, body []byte, replace bool) (*config.Record, error) {
	const name = "body"
	var change map[string]json.RawMessage
	if json.Unmarshal(body, &change) == nil && change != nil {
		body = stored.Encode(config.FromPatroni(change))
	}
	if replace {
		return config.RecordOf(name, body)
	}
	before, err := config.DecodeRecord(now)
	if err != nil {
		return nil, err
	}
	return before.Merge(name, body)
}

// checkRecord validates a proposed cluster-wide configuration, merged with this node's own.
func (s *settings) checkRecord(merged *config.Config) error {
	if err := preflight.CheckParameters(merged); err != nil {
		return err
	}
	return preflight.CheckTLSChange(s.current.Load(), merged, s.host)
}
