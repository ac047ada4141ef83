package leave

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/app/handover"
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
func (p *planner) userRules() []string {
	return slices.DeleteFunc(slices.Clone(p.controller.HBA), addedRule.MatchString)
}

// stageAccess prepares pg_hba.conf and pg_ident.conf.
func (p *planner) stageAccess() error {
	roles := []string{p.controller.ReplicationUser}
	if p.controller.WitnessUser != "" {
		roles = append(roles, p.controller.WitnessUser)
	}
	p.Roles = nil
	// Clients of a server without an earlier state may depend on any rule or role.
	if !p.converted || p.controller.UnmanagedRole {
		files, err := pgctl.Inspect(p.controller).Standalone(nil)
		p.stageRules(conf.HBAFile, files[conf.HBAFile])
		p.stageRules(conf.IdentFile, files[conf.IdentFile])
		p.remaining.Addf("The access rules remain as they are, and so do the roles %s.", handover.ListOf(roles))
		return err
	}

	p.Roles = roles
	p.changed.Addf("pghad's access rules for the roles %s are removed, and so is the user name map pghad.", handover.ListOf(append([]string{p.Superuser}, roles...)))
	p.remaining.Addf("The roles %s remain, but can no longer log in.", handover.ListOf(roles))
	mappings := slices.DeleteFunc(slices.Clone(p.controller.Ident), addedMapping.MatchString)
	if !p.keepRules(conf.IdentFile, mappings) {
		p.stageRules(conf.IdentFile, strings.Join(mappings, "\n")+"\n")
	}
	rules := p.userRules()
	if p.keepRules(conf.HBAFile, rules) {
		return nil
	}
	// The user may have relied on pghad's rules for the socket.
	if !slices.ContainsFunc(conf.SplitRules(strings.Join(rules, "\n")), handover.CoversLocalSuperuser) {
		rules = slices.Insert(rules, 0, "local all "+pgquote.Identifier(p.Superuser)+" peer")
	}
	p.stageRules(conf.HBAFile, strings.Join(rules, "\n")+"\n")
	p.remaining.Addf("%s gets your current access rules, without comments or includes: %s.", p.target(conf.HBAFile), summarizeRules(rules))
	return nil
}

// keepRules uses the file that the server had before, with its comments and includes, if that still has
// exactly the given lines. It reports whether that is the case.
func (p *planner) keepRules(name string, lines []string) bool {
	path := p.target(name)
	switch {
	case p.home && p.Origin.Links[name] != "":
		path = p.originalPath(name)
	case filepath.Dir(path) == p.DataDir: // pghad has overwritten the file.
		path += conf.FormerSuffix
	}
	earlier, errRules := conf.ReadRules(path)
	text, errText := host.ReadIfExists(path)
	if errRules != nil || errText != nil || !slices.Equal(handover.LinesOf(earlier), lines) {
		return false
	}
	if p.mayChange(name) {
		p.staged[name] = setup.WithoutNotice(text)
	} else {
		p.Untouched = append(p.Untouched, name)
	}
	return true
}

// stageRules prepares a new file. It goes into the data directory if pghad must not change the earlier one.
func (p *planner) stageRules(name, text string) {
	p.staged[name] = text
	if !p.mayChange(name) {
		p.Targets[name] = filepath.Join(p.DataDir, name)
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
