package daemon

import (
	"context"
	"encoding/json"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/warn"
	"github.com/pghad/pghad/pg"
)

// checkAlterSystem updates the result of warnings, and logs a change.
func (s *settings) checkAlterSystem(ctx context.Context) {
	names, err := alteredParameters(s.running)
	if err != nil {
		s.logger.DebugContext(ctx, "could not check for settings from ALTER SYSTEM", "error", err)
		return
	}
	var found []pg.Warning
	if len(names) > 0 {
		found = append(found, warn.ConfigDiffers.Newf("ALTER SYSTEM overrides the cluster-wide value of %s; "+
			"on that node, run ALTER SYSTEM RESET for each parameter, and then SELECT pg_reload_conf()", strings.Join(names, ", ")))
	}
	if len(found) > 0 && !slices.Contains(s.warnings(), found[0]) {
		s.logger.WarnContext(ctx, "problem detected", "code", found[0].Code, "problem", found[0].Text)
	}
	s.altered.Store(&found)
}

// warnings returns the warnings about the settings that have no effect on this node.
func (s *settings) warnings() (warnings []pg.Warning) {
	if found := s.altered.Load(); found != nil {
		warnings = slices.Clone(*found)
	}
	for _, problem := range s.current.Load().OverriddenRuleWarnings() {
		warnings = append(warnings, warn.HBAOverridden.Newf("%s", problem))
	}
	return warnings
}

// alteredParameters returns the cluster-wide parameters to which postgresql.auto.conf assigns another
// value. PostgreSQL reads that file last. The names are sorted.
func alteredParameters(cfg *config.Config) ([]string, error) {
	encoded, isSet := cfg.Record().Values()["postgres.parameters"]
	if !isSet || cfg.Witness.Enabled {
		return nil, nil
	}
	var wanted map[string]string
	if err := json.Unmarshal(encoded, &wanted); err != nil {
		return nil, err
	}
	text, err := host.ReadIfExists(filepath.Join(cfg.Postgres.DataDir, conf.AutoFile))
	if err != nil {
		return nil, err
	}
	altered := map[string]string{}
	for line := range strings.Lines(text) {
		name, value := conf.SplitSetting(line)
		altered[name] = value
	}
	var names []string
	for _, name := range slices.Sorted(maps.Keys(wanted)) {
		if value, isAltered := altered[strings.ToLower(name)]; isAltered && value != wanted[name] {
			names = append(names, name)
		}
	}
	return names, nil
}
