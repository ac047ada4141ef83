package diagnose

import (
	"regexp"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/redact"
)

// crashReport matches the postmaster's report about a process whose exit shuts the server down. Other
// processes than the startup process exit with code 1 after a FATAL error that affects only them.
var crashReport = regexp.MustCompile(`LOG:  (?:startup process \(PID (\d+)\) exited with|.* \(PID (\d+)\) was terminated by signal)`)

var prefixPID = regexp.MustCompile(`\[\d+\]`)

var messageStart = regexp.MustCompile(`^[^\t]*\b(LOG|WARNING|ERROR|FATAL):  `)

// Cause returns the message in the log of one server run that best explains why the server exited. It
// strips the timestamp and PID prefix from an error, so that repeated failures have the same text.
//
// A server that has been running for a while has logged FATAL errors that it survived, such as those of
// a WAL receiver whose primary failed. The cause is therefore the last error before the shutdown began.
func Cause(log string) string {
	lines := strings.Split(strings.TrimSpace(log), "\n")
	fallback := ""
	for _, line := range lines {
		if !redact.IsClientMessage(line) { // The result is published, so it must not quote a row.
			fallback = line
		}
	}
	if i := slices.IndexFunc(lines, crashReport.MatchString); i >= 0 {
		report := crashReport.FindStringSubmatch(lines[i])
		prefix, message, _ := strings.Cut(lines[i], "LOG:")
		fallback = "LOG:" + message
		lines = lines[:i]
		// If log_line_prefix has the PID in its usual form, only that process's errors are relevant.
		if pid := "[" + report[1] + report[2] + "]"; prefixPID.MatchString(prefix) {
			lines = slices.DeleteFunc(lines, func(line string) bool { return !strings.Contains(line, pid) })
		}
	}
	for _, line := range lines { // no server survives a PANIC
		if at := strings.Index(line, "PANIC:"); at >= 0 {
			return line[at:]
		}
	}
	hasStatement := false // The message that is being read ends with a client's statement.
	for _, line := range slices.Backward(lines) {
		if at := strings.Index(line, "FATAL:"); at >= 0 && !hasStatement && !strings.HasPrefix(line, "\t") {
			if _, survived := Find(line, SessionPatterns); !survived {
				return line[at:]
			}
		}
		hasStatement = strings.Contains(line, "STATEMENT:  ") || hasStatement && !messageStart.MatchString(line)
	}
	return fallback
}
