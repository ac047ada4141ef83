package config

import (
	"regexp"
	"strings"
)

// fieldKeys maps the field names of pgctl.Config, which appear in pgctl's errors, to the
// configuration keys that set them.
var fieldKeys = map[string]string{
	"StreamTimeout":          "timing.election_timeout",
	"Archive":                "postgres.archive.command",
	"Archive.Command":        "postgres.archive.command",
	"Archive.Resend":         "postgres.archive.resend",
	"Archive.RestoreCommand": "backup.restore_command",
	"BinDir":                 "postgres.bin_dir",
	"CloneCommand":           "postgres.clone_command",
	"Commands":               "postgres.commands.start",
	"DataDir":                "postgres.data_dir",
	"Database":               "postgres.database",
	"Guard.Program":          "guard.program",
	"Guard.Watchdog":         "guard.watchdog",
	"Guard.WatchdogTimeout":  "guard.watchdog_timeout",
	"HBA":                    "postgres.hba",
	"Ident":                  "postgres.ident",
	"InitArgs":               "initdb.arguments",
	"InitSQL":                "initdb.database",
	"ListenHost":             "postgres.listen",
	"MemberSlotsTTL":         "postgres.member_slots_ttl",
	"SyncSlots":              "postgres.slots",
	"MonitorUser":            "postgres.monitor_user",
	"Parameters":             "postgres.parameters",
	"Port":                   "postgres.port",
	"Rejoin.Attempts":        "postgres.rejoin.attempts",
	"Rejoin.Then":            "postgres.rejoin.then",
	"Rejoin.Within":          "postgres.rejoin.within",
	"ReplicationPassword":    "postgres.replication.password",
	"ReplicationUser":        "postgres.replication.user",
	"RequireSSL":             "postgres.replication.sslmode",
	"SSLCert":                "postgres.replication.sslcert",
	"SSLKey":                 "postgres.replication.sslkey",
	"SSLMode":                "postgres.replication.sslmode",
	"SSLRootCert":            "postgres.replication.sslrootcert",
	"SelfCheckTimeout":       "postgres.self_check_timeout",
	"SocketDir":              "postgres.socket_dir",
	"StateDir":               "postgres.state_dir",
	"Superuser":              "postgres.superuser",
	"UnmanagedRole":          "postgres.replication.manage_role",
	"User":                   "postgres.os_user",
}

// fieldWord matches a capitalized word that may be a field name. It does not match inside paths or
// quotes, where the word comes from the user or from PostgreSQL.
var fieldWord = regexp.MustCompile(`(^|[\s(])([A-Z][A-Za-z]+(\.[A-Z][A-Za-z]+)?)`)

// InKeys rewrites an error message from pgctl, replacing the field names of pgctl.Config with
// configuration keys.
func InKeys(text string) string {
	return fieldWord.ReplaceAllStringFunc(text, func(found string) string {
		word := strings.TrimLeft(found, " \t\n(")
		key, ok := fieldKeys[word]
		if !ok {
			return found
		}
		return strings.TrimSuffix(found, word) + key
	})
}
