// Package configkey has the knowledge about configuration keys that is needed to interpret a
// cluster's records, for code that must not link the parser of the configuration file.
package configkey

import (
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
)

// fieldName matches the form in which pgctl's messages name a field of pgctl.Config. A bare field
// name is not enough, because a word such as "Database" can be part of the user's text.
var fieldName = regexp.MustCompile(`(^|[\s(])Config\.([A-Z]\w+(?:\.[A-Z]\w+)?)`)

// keyOfField maps each field of pgctl.Config to the key that sets it.
var keyOfField = map[string]string{
	"Archive":                "postgres.archive.command",
	"Archive.Command":        "postgres.archive.command",
	"Archive.Resend":         "postgres.archive.resend",
	"Archive.RestoreCommand": "backup.restore_command",
	"BinDir":                 "postgres.bin_dir",
	"CloneCommand":           "postgres.clone_command",
	"Commands":               "postgres.commands.start",
	"DataDir":                "postgres.data_dir",
	"Database":               "postgres.database",
	"Defaults":               "postgres.defaults",
	"ExtraSocketDirs":        "postgres.extra_socket_dirs",
	"Guard.Program":          "guard.program",
	"Guard.Watchdog":         "guard.watchdog",
	"Guard.WatchdogTimeout":  "guard.watchdog_timeout",
	"HBA":                    "postgres.hba",
	"Ident":                  "postgres.ident",
	"InitArgs":               "initdb.arguments",
	"InitSQL":                "initdb.database",
	"LimitReplication":       "postgres.replication.limit_by_hba",
	"ListenHost":             "postgres.listen",
	"MemberSlotsTTL":         "postgres.member_slots_ttl",
	"MonitorUser":            "postgres.monitor_user",
	"NoCommitModule":         "postgres.protect_commits",
	"NoGuard":                "guard.use",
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
	"StreamTimeout":          "timing.election_timeout",
	"Superuser":              "postgres.superuser",
	"SyncSlots":              "postgres.slots",
	"UnmanagedRole":          "postgres.replication.manage_role",
	"User":                   "postgres.os_user",
}

// InKeys replaces each field name such as Config.BinDir in a message with its configuration key.
func InKeys(text string) string {
	return fieldName.ReplaceAllStringFunc(text, func(found string) string {
		before, field, _ := strings.Cut(found, "Config.")
		if key, ok := keyOfField[field]; ok {
			return before + key
		}
		return found
	})
}

// sizeUnits contains the memory units that PostgreSQL accepts.
var sizeUnits = map[string]int{"": 1, "b": 1, "kb": 1 << 10, "mb": 1 << 20, "gb": 1 << 30, "tb": 1 << 40}

// ParseSize returns the number of bytes in a value such as 1048576 or 16MB.
func ParseSize(text string) (int, error) {
	digits := strings.TrimRight(text, "KMGTBkmgtb ")
	unit := sizeUnits[strings.ToLower(strings.TrimSpace(text[len(digits):]))]
	n, err := strconv.Atoi(digits)
	part, partErr := strconv.ParseFloat(digits, 64)
	isFraction := err != nil && partErr == nil && unit > 1 // such as 1.5GB
	if isFraction && part >= 0 && part < 1<<20 {
		n = int(part * float64(unit))
		unit = 1
		err = nil
	}
	if err != nil || unit == 0 || n > math.MaxInt/unit {
		return 0, fmt.Errorf("%q is not a valid size; use a number of bytes, or a number with a unit (kB, MB, GB or TB)", text)
	}
	return n * unit, nil
}
