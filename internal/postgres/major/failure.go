package major

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/process"
)

// This file explains the failures and warnings of pg_upgrade.

// outputDirectory matches the directory in which pg_upgrade writes its logs in PostgreSQL 15 and
// later.
var outputDirectory = regexp.MustCompile(`/[^\s"]*pg_upgrade_output\.d/[^/\s]+/(log/)?`)

// outputPath returns the parent of every outputDirectory.
func (u *Upgrade) outputPath() string { return filepath.Join(u.cfg.NewDir, "pg_upgrade_output.d") }

// keepLogs copies the logs and reports to LogDir, because the originals are about to be deleted.
func (u *Upgrade) keepLogs(output string) error {
	if err := u.user.RemoveAll(u.cfg.LogDir); err != nil {
		return err
	}
	if err := u.user.MakeDir(u.cfg.LogDir, 0o700); err != nil {
		return err
	}
	for _, root := range []string{u.scratch, u.outputPath()} {
		err := filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
			if err != nil || filepath.Ext(path) != ".log" && filepath.Ext(path) != ".txt" {
				return err
			}
			return u.user.CopyFile(filepath.Join(u.cfg.LogDir, entry.Name()), path)
		})
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return u.user.WriteFile(filepath.Join(u.cfg.LogDir, "output.log"), []byte(output))
}

// failureOf extracts the cause of a failure from the output of pg_upgrade. The result is the
// paragraph after the failed step, plus the beginning of any report file that the paragraph names.
// Only the first failure counts, because it stops the server and so makes parallel jobs fail too.
func failureOf(output string) string {
	var parts []string
	after := false
	for line := range strings.Lines(output) {
		line = strings.TrimSpace(line)
		switch failed := strings.HasSuffix(line, " fatal") || strings.HasSuffix(line, "*failure*"); {
		case failed && after:
			return strings.Join(parts, " ")
		case failed:
			after = true
			if step := strings.Fields(strings.TrimSuffix(strings.TrimSuffix(line, "fatal"), "*failure*")); len(step) > 0 {
				parts = append(parts, strings.Join(step, " ")+":")
			}
		case line == "" || strings.HasPrefix(line, "Failure, exiting"):
		case after && filepath.IsAbs(line):
			parts = append(parts, excerpt(line))
		case after:
			parts = append(parts, line)
		}
	}
	if len(parts) == 0 {
		return process.LastLine(strings.ReplaceAll(output, "Failure, exiting", ""))
	}
	return strings.Join(parts, " ")
}

// noteWarnings saves the warnings in the output of a successful pg_upgrade, and keeps its reports.
func (u *Upgrade) noteWarnings(output string) {
	u.warnings = warningsOf(output)
	if len(u.warnings) == 0 || u.cfg.LogDir == "" {
		return
	}
	where := " (the full report is in " + u.cfg.LogDir + " on the primary's host)"
	if err := u.keepLogs(output); err != nil { // That is no reason to abandon the upgrade.
		where = " (could not keep the full report: " + err.Error() + ")"
	}
	for i := range u.warnings {
		u.warnings[i] += where
	}
}

// stepResult matches the line with which pg_upgrade reports the result of a step.
var stepResult = regexp.MustCompile(`^(.*?)\s*\b(ok|warning|notice)$`)

// warningsOf returns one line for each step of pg_upgrade that ended with a warning. The line has the
// paragraph after that step, plus the beginning of any report file that the paragraph names.
func warningsOf(output string) (warnings []string) {
	inWarning := false
	for line := range strings.Lines(output) {
		line = strings.TrimSpace(line)
		switch step := stepResult.FindStringSubmatch(line); {
		case step != nil:
			inWarning = step[2] == "warning"
			if inWarning {
				warnings = append(warnings, "pg_upgrade: "+step[1]+":")
			}
		case !inWarning:
		case line == "": // A paragraph may also start with an empty line.
			inWarning = strings.HasSuffix(warnings[len(warnings)-1], ":")
		case filepath.IsAbs(line):
			warnings[len(warnings)-1] += " " + excerpt(line)
		default:
			warnings[len(warnings)-1] += " " + line
		}
	}
	return warnings
}

var consultedLog = regexp.MustCompile(`"(/[^"]*\.log)"`)

// withLoggedError appends the error from the log file that pg_upgrade names.
func withLoggedError(failure string) string {
	for _, match := range consultedLog.FindAllStringSubmatch(failure, -1) {
		if text, err := host.ReadIfExists(match[1]); err == nil && text != "" {
			return process.LastLine(text) + ". " + failure
		}
	}
	return failure
}

// excerpt returns the beginning of a pg_upgrade report file as one line.
func excerpt(path string) string {
	text, err := os.ReadFile(path) //nolint:gosec // pg_upgrade names the file
	if err != nil {
		return path
	}
	const limit = 400
	found := strings.Join(strings.Fields(string(text)), " ")
	if len(found) > limit {
		found = found[:limit] + " ..."
	}
	return found
}
