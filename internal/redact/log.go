package redact

import (
	"regexp"
	"slices"
	"strings"
)

// logLine matches the first line of a message in PostgreSQL's log. Its groups are everything before
// the text, the severity, and the text. With log_error_verbosity = verbose, there is an SQLSTATE.
var logLine = regexp.MustCompile(
	`^((?:[^\t].*?)??(DEBUG|INFO|NOTICE|WARNING|ERROR|LOG|FATAL|PANIC|DETAIL|HINT|QUERY|CONTEXT|LOCATION|STATEMENT|BACKTRACE):  (?:[0-9A-Z]{5}: )?)(.*)$`)

// replicationMessages lists the beginnings of the messages that are safe at any severity.
var replicationMessages = []string{
	"requested WAL segment ", "requested starting point ", "requested timeline ", "replication slot ", "all replication slots ",
	"can no longer ", "cannot read from logical replication slot ", "canceling statement due to ", "canceling wait for ",
	"canceling the wait for ", "terminating connection ", "recovery is in progress", "recovery is not in progress",
	"database is not accepting commands ", "out of memory", "out of shared memory", "archiving write-ahead log file ",
	"could not extend file ", "could not fsync ", "could not write ", "invalid page in block ", "page verification failed",
}

// serverMessages lists the beginnings of further messages, about the server's own work. They are not
// safe as errors or warnings, with which a client's statement can quote a value in the same words.
var serverMessages = []string{
	// Starts and stops
	"starting ", "listening on ", "database system ", "the database system ", "received ", "aborting ", "shutting down",
	"abnormal database system ", "all server processes ", "terminating ", "issuing SIG", "performing immediate shutdown ",
	"server process ", "client backend ", "startup process ", "background worker ", "background writer ", "checkpointer ",
	"WAL writer ", "WAL receiver ", "archiver process ", "autovacuum launcher ", "lock file ", "pre-existing shared memory ",
	"data directory ", "database files ", "redirecting log output ", "ending log output ", "syncing data directory ",
	// Recovery and checkpoints
	"entering standby mode", "redo ", "consistent recovery state ", "recovery ", "archive recovery ", "completed backup recovery ",
	"last completed transaction ", "selected new timeline ", "new target timeline ", "new timeline ", "restored log file ",
	"hot standby ", "pausing at the end of recovery", "waiting for WAL ", "invalid record length ", "invalid magic number ",
	"invalid resource manager ", "invalid checkpoint record", "invalid primary checkpoint ", "invalid contrecord ",
	"record with incorrect ", "incorrect resource manager ", "unexpected pageaddr ", "unexpected timeline ", "contrecord is requested ",
	"there is no contrecord ", "WAL ends before ", "WAL file is from ", "WAL was generated ", "checkpoint ", "checkpoints are occurring ",
	"restartpoint ", "archive command ", "End of WAL reached ", "Latest checkpoint ", "This server's history ", "Last completed transaction ",
	// Replication
	"started streaming ", "restarted WAL streaming ", "replication terminated ", "fetching timeline history ", "standby \"",
	"primary server contains ", "highest timeline ", "according to history file", "invalidating ", "logical decoding found ",
	"number of requested standby connections ",
	// Connections and configuration
	"sorry, too many clients ", "remaining connection slots ", "no pg_hba.conf entry ", "pg_hba.conf rejects ",
	"password authentication failed ", "certificate authentication failed ", "connection requires a valid client certificate",
	"connection to client lost", "configuration file ", "unrecognized configuration parameter ", "SSL ", "private key file ",
	// The operating system
	"could not accept ", "could not access ", "could not bind ", "could not close ", "could not connect to the primary ",
	"could not create ", "could not find ", "could not fork ", "could not load ", "could not locate ", "could not map ",
	"could not open ", "could not read ", "could not receive ", "could not remove ", "could not rename ", "could not restore ",
	"could not send ", "could not start ", "could not stat ", "streaming replication receiver ",
}

var parameterMessage = regexp.MustCompile(`^parameter "([^"]+)" (?:changed to "(.*)"$|cannot be changed |removed from )`)

// IsServerMessage reports whether a line of PostgreSQL's log is a message that cannot quote a
// statement, a row or a credential.
func IsServerMessage(line string) bool {
	parts := logLine.FindStringSubmatch(line)
	if parts == nil {
		return false
	}
	severity := parts[2]
	text := parts[3]
	begins := func(prefix string) bool { return strings.HasPrefix(text, prefix) }
	if change := parameterMessage.FindStringSubmatch(text); change != nil {
		return severity == "LOG" && Parameter(change[1], change[2]) == change[2]
	}
	switch severity {
	case "PANIC", "LOCATION":
		return true
	case "LOG", "FATAL", "DETAIL":
		return slices.ContainsFunc(serverMessages, begins) || slices.ContainsFunc(replicationMessages, begins)
	case "ERROR", "WARNING":
		return slices.ContainsFunc(replicationMessages, begins)
	}
	return false
}

// IsClientMessage reports whether a line of PostgreSQL's log may quote a statement or a row. Unlike
// ServerLog, it accepts a line without a severity, such as an error of the dynamic loader.
func IsClientMessage(line string) bool {
	return strings.HasPrefix(line, "\t") || logLine.MatchString(line) && !IsServerMessage(line)
}

// ServerLog returns a part of PostgreSQL's log with only the text of the server's own messages. Other
// messages keep their prefix and severity. Continuation lines are omitted.
func ServerLog(log string) string {
	var kept strings.Builder
	for line := range strings.Lines(log) {
		line = strings.TrimSuffix(line, "\n")
		switch parts := logLine.FindStringSubmatch(line); {
		case line == "", line[0] == '\t':
		case IsServerMessage(line):
			kept.WriteString(line + "\n")
		case parts != nil:
			kept.WriteString(parts[1] + Mark + "\n")
		default: // the output of a command
			kept.WriteString(Mark + "\n")
		}
	}
	return kept.String()
}
