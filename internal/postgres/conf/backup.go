package conf

import (
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/pgquote"
	"github.com/pghad/pghad/internal/postgres/host"
)

// This file handles the configuration files in a base backup that is restored away from its cluster.

// IsCommand reports whether a parameter is a shell command.
func IsCommand(name string) bool { return strings.HasSuffix(strings.ToLower(name), "_command") }

// Inputs holds what can be derived from the generated files of a server about the user's settings.
type Inputs struct {
	// Parameters includes Config.Defaults. It is empty unless a controller has written the files.
	Parameters                 map[string]string
	HBA, Ident                 []string
	Superuser, ReplicationUser string // "" if unknown
}

// ReadInputs returns the user's part of the files in a data directory. For a server without a
// controller, that is every access rule. After an error, the result has whatever could be read.
func ReadInputs(dataDir string) (Inputs, error) {
	var inputs Inputs
	managed, errManaged := host.ReadIfExists(filepath.Join(dataDir, ManagedFile))
	if configured, _, found := strings.Cut(managed, managedMark); found {
		inputs.Parameters = SettingsIn(configured)
	}
	errHBA := inputs.readHBA(filepath.Join(dataDir, HBAFile))
	ident, errIdent := readRuleLines(filepath.Join(dataDir, IdentFile))
	inputs.Ident = slices.DeleteFunc(ident, func(line string) bool { return strings.HasPrefix(line, identMap+" ") })
	return inputs, errors.Join(errManaged, errHBA, errIdent)
}

func (in *Inputs) readHBA(path string) error {
	text, err := host.ReadIfExists(path)
	if err != nil {
		return err
	}
	if !strings.HasPrefix(text, GeneratedBy) {
		in.HBA, err = readRuleLines(path)
		return err
	}
	own, clients, _ := strings.Cut(text, clientsMark)
	for i, rule := range SplitRules(own) {
		switch {
		case len(rule) < 3:
		case i == 0:
			in.Superuser = rule[2].Value()
		case in.ReplicationUser == "" && rule[1].HasKeyword("replication"):
			in.ReplicationUser = rule[2].Value()
		}
	}
	for _, rule := range SplitRules(clients) {
		// Files.hba inserts these rules among the user's.
		closesRole := len(rule) > 3 && rule[2].String() == pgquote.Identifier(in.ReplicationUser) && rule[len(rule)-1].Value() == "reject"
		if !closesRole {
			in.HBA = append(in.HBA, rule.String())
		}
	}
	return nil
}

// readRuleLines is like ReadRules, but a missing file has no rules.
func readRuleLines(path string) (lines []string, _ error) {
	if exists, err := host.Exists(path); err != nil || !exists {
		return nil, err
	}
	rules, err := ReadRules(path)
	for _, rule := range rules {
		lines = append(lines, rule.String())
	}
	return lines, err
}

// DisableHostSettings comments out the commands and TLS files in postgresql.conf and
// postgresql.auto.conf of a restored backup. The commands could change the archive of the cluster
// that the backup came from, and the files exist only on its hosts. It returns the names of the
// settings that had a value, except those that only a controller may set.
func DisableHostSettings(user host.User, dataDir string) ([]string, error) {
	disabled := map[string]bool{}
	for _, file := range []string{MainFile, AutoFile} {
		path := filepath.Join(dataDir, file)
		text, err := host.ReadIfExists(path)
		if err != nil {
			return nil, err
		}
		var names []string
		for name, value := range SettingsIn(text) {
			if !IsCommand(name) && !IsHostTLSSetting(name) {
				continue
			}
			names = append(names, name)
			if value != "" && !IsManaged(name) {
				disabled[name] = true
			}
		}
		if len(names) == 0 {
			continue
		}
		if err := user.WriteFile(path, []byte(withoutSettings(text, names))); err != nil {
			return nil, err
		}
	}
	return slices.Sorted(maps.Keys(disabled)), nil
}

// withoutSettings is like CommentOut, but nothing enables the settings again.
func withoutSettings(text string, names []string) string {
	var b strings.Builder
	for line := range strings.Lines(text) {
		if name, _ := SplitSetting(line); slices.Contains(names, name) {
			b.WriteString("# not restored from the backup: ")
		}
		b.WriteString(line)
	}
	return b.String()
}
