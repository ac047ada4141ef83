package convert

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/pgquote"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/redact"
	"github.com/pghad/pghad/pg/pgctl"
)

// This file decides which access rules and roles the server has after a departure.

var (
	// addedRule matches the access rules that planAccess adds for the nodes.
	addedRule = regexp.MustCompile(`^hostssl all postgres \S+ cert$`)
	// addedMapping matches the entries that it adds to pg_ident.conf.
	addedMapping = regexp.MustCompile(`^pghad\s`)
)

// userRules returns the access rules of a converted server without those of pghad.
func (d *departure) userRules() []string {
	return slices.DeleteFunc(slices.Clone(d.controller.HBA), addedRule.MatchString)
}

// stageAccess prepares pg_hba.conf and pg_ident.conf.
func (d *departure) stageAccess() error {
	roles := []string{d.controller.ReplicationUser}
	if d.controller.WitnessUser != "" {
		roles = append(roles, d.controller.WitnessUser)
	}
	d.Roles = nil
	// Clients of a server without an earlier state may depend on any rule or role.
	if !d.converted || d.controller.UnmanagedRole {
		files, err := pgctl.Inspect(d.controller).Standalone(nil)
		d.stageRules(conf.HBAFile, files[conf.HBAFile])
		d.stageRules(conf.IdentFile, files[conf.IdentFile])
		d.remaining.addf("The access rules remain as they are, and so do the roles %s.", listOf(roles))
		return err
	}

	d.Roles = roles
	d.changed.addf("pghad's access rules for the roles %s are removed, and so is the user name map pghad.", listOf(append([]string{d.Superuser}, roles...)))
	d.remaining.addf("The roles %s remain, but can no longer log in.", listOf(roles))
	mappings := slices.DeleteFunc(slices.Clone(d.controller.Ident), addedMapping.MatchString)
	if !d.keepRules(conf.IdentFile, mappings) {
		d.stageRules(conf.IdentFile, strings.Join(mappings, "\n")+"\n")
	}
	rules := d.userRules()
	if d.keepRules(conf.HBAFile, rules) {
		return nil
	}
	// The user may have relied on pghad's rules for the socket.
	if !slices.ContainsFunc(conf.SplitRules(strings.Join(rules, "\n")), coversLocalSuperuser) {
		rules = slices.Insert(rules, 0, "local all "+pgquote.Identifier(d.Superuser)+" peer")
	}
	d.stageRules(conf.HBAFile, strings.Join(rules, "\n")+"\n")
	d.remaining.addf("%s gets your current access rules, without comments or includes: %s.", d.target(conf.HBAFile), summarizeRules(rules))
	return nil
}

// keepRules uses the file that the server had before, with its comments and includes, if that still has
// exactly the given lines. It reports whether that is the case.
func (d *departure) keepRules(name string, lines []string) bool {
	path := d.target(name)
	switch {
	case d.home && d.Origin.Links[name] != "":
		path = d.originalPath(name)
	case filepath.Dir(path) == d.DataDir: // pghad has overwritten the file.
		path += conf.FormerSuffix
	}
	earlier, errRules := conf.ReadRules(path)
	text, errText := host.ReadIfExists(path)
	if errRules != nil || errText != nil || !slices.Equal(linesOf(earlier), lines) {
		return false
	}
	if d.mayChange(name) {
		d.staged[name] = setup.WithoutNotice(text)
	} else {
		d.Untouched = append(d.Untouched, name)
	}
	return true
}

// stageRules prepares a new file. It goes into the data directory if pghad must not change the earlier one.
func (d *departure) stageRules(name, text string) {
	d.staged[name] = text
	if !d.mayChange(name) {
		d.Targets[name] = filepath.Join(d.DataDir, name)
	}
}

// summarizeRules lists rules without their options, which may contain passwords.
func summarizeRules(lines []string) string {
	var summaries []string
	for _, rule := range conf.SplitRules(strings.Join(lines, "\n")) {
		summaries = append(summaries, redact.Rule(rule.String()))
	}
	return strings.Join(summaries, "; ")
}
