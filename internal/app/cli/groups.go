package cli

import (
	"slices"

	"github.com/spf13/cobra"
)

// groups defines the sections of the command list in the help text.
var groups = []struct {
	id, title string
	commands  []string
}{
	{"begin", "Create or end a cluster:", []string{"init", "join", "bundle", "site", "reset", "leave"}},
	{"look", "Inspect a cluster:", []string{"list", "topology", "why", "wait", "history", "report"}},
	{"connect", "Connect to a cluster:", []string{"dsn", "proxy", "pgbouncer", "psql"}},
	{"work", "Operate a cluster:", []string{"edit-config", "maintenance", "pause", "readdress", "reinit", "reload", "restart", "resume", "rotate", "switchover", "upgrade"}},
	{"repair", "Repair or recover a cluster:", []string{"demote-cluster", "failover", "forget", "open", "promote-cluster", "rebuild-records", "remove", "restore", "store"}},
	{"node", "Run a node:", []string{"check", "install-module", "migrate", "run", "show-config"}},
}

// group assigns the commands to their sections.
func group(root *cobra.Command) {
	for _, g := range groups {
		root.AddGroup(&cobra.Group{ID: g.id, Title: g.title})
		for _, cmd := range root.Commands() {
			if slices.Contains(g.commands, cmd.Name()) {
				cmd.GroupID = g.id
			}
		}
	}
}
