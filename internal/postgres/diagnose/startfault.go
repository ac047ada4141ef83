package diagnose

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/pg"
)

// environmentPatterns match the final message of a server that failed to start for a reason
// unrelated to its data. The first match is used.
var environmentPatterns = []Pattern{
	{"pre-existing shared memory block", pg.ErrDataInUse, inUseRemedy},
	{`postmaster.pid" already exists`, pg.ErrDataInUse, inUseRemedy},
	{"could not create any TCP/IP sockets", pg.ErrPortInUse, "stop the process that is listening there, or set Config.ListenHost to addresses of this host and Config.Port to a free port"},
	{`.lock" already exists`, pg.ErrPortInUse, "stop the server that uses this socket, or set Config.SocketDir or Config.Port"},
	{"could not map anonymous shared memory", pg.ErrResources, "lower shared_buffers, or reserve enough huge pages for huge_pages = on (vm.nr_hugepages)"},
	{"could not create shared memory segment", pg.ErrResources, memoryRemedy},
	{"could not resize shared memory segment", pg.ErrResources, "free up space in /dev/shm, or enlarge it"},
	{"could not create semaphores", pg.ErrResources, "raise kernel.sem or lower max_connections; with systemd, set RemoveIPC=no"},
	{"insufficient file descriptors", pg.ErrResources, "raise the open file limit (ulimit -n)"},
	{"could not fork", pg.ErrResources, "raise the process limit (ulimit -u, or TasksMax in the systemd unit)"},
	{"database files are incompatible with server", pg.ErrUnsupported, "set Config.BinDir to the binaries of the version and build that created the data"},
	{"insufficient parameter settings", pg.ErrParameter, "raise the setting to the primary's value"},
	{"maximum number of prepared transactions reached", pg.ErrParameter, "raise max_prepared_transactions to the value of the server that wrote the WAL"},
	{"must be less than max_connections", pg.ErrParameter, "correct Config.Parameters"},
	{`must be at least twice "wal_segment_size"`, pg.ErrParameter, "correct Config.Parameters"},
	{"incompatible library", pg.ErrParameter, libraryRemedy},
	{"could not load library", pg.ErrParameter, libraryRemedy},
	{"could not access file", pg.ErrParameter, libraryRemedy},
	{"could not find function", pg.ErrParameter, libraryRemedy},
	{"could not load server certificate", pg.ErrParameter, certificateRemedy},
	{"could not load private key", pg.ErrParameter, certificateRemedy},
	{"could not load root certificate", pg.ErrParameter, certificateRemedy},
	{"private key file", pg.ErrParameter, certificateRemedy},
	{"could not load pg_hba.conf", pg.ErrParameter, "correct Config.HBA"},
	{"could not load pg_ident.conf", pg.ErrParameter, "correct Config.Ident"},
	{"could not load ", pg.ErrParameter, "correct Config.HBA and Config.Ident"},
	{"contains errors", pg.ErrParameter, "correct Config.Parameters"},
	{"unrecognized configuration parameter", pg.ErrParameter, "correct Config.Parameters"},
	{`invalid value for parameter "lc_`, pg.ErrParameter, "install this locale, or set the parameter to a locale that this host has"},
	{"invalid value for parameter", pg.ErrParameter, "correct Config.Parameters"},
}

// systemPatterns match operating system errors.
var systemPatterns = []Pattern{
	{"Cannot allocate memory", pg.ErrResources, memoryRemedy},
	{"out of memory", pg.ErrResources, memoryRemedy},
	{"Too many open files", pg.ErrResources, "raise the open file limits (ulimit -n, fs.file-max)"},
	{"Resource temporarily unavailable", pg.ErrResources, "raise the process limit (ulimit -u, or TasksMax in the systemd unit)"},
	{"Input/output error", pg.ErrNotStarted, "check the kernel log; the disk has failed or is unreachable"},
}

const (
	inUseRemedy       = "stop the PostgreSQL server that is running in this directory; pghad starts the server itself"
	memoryRemedy      = "free memory, or lower shared_buffers and max_connections"
	libraryRemedy     = "install the library on this host, or remove it from shared_preload_libraries"
	certificateRemedy = "check the ssl_* parameters, and the content, owner and mode of the files that they refer to"
)

// damagePatterns match problems with the data that no restart can fix.
var damagePatterns = []Pattern{
	{"incorrect checksum in control file", pg.ErrCorrupt, datadir.CloneRemedy},
	{"control file contains invalid", pg.ErrCorrupt, datadir.CloneRemedy},
	{"could not locate a valid checkpoint record", pg.ErrCorrupt, datadir.CloneRemedy},
	{"could not locate required checkpoint record", pg.ErrCorrupt, datadir.CloneRemedy},
	{"could not find redo location", pg.ErrCorrupt, datadir.CloneRemedy},
	{"invalid checkpoint record", pg.ErrCorrupt, datadir.CloneRemedy},
	{"invalid redo in checkpoint record", pg.ErrCorrupt, datadir.CloneRemedy},
	{"in checkpoint record", pg.ErrCorrupt, datadir.CloneRemedy}, // unexpected timeline ID
	{"WAL contains references to invalid pages", pg.ErrCorrupt, datadir.CloneRemedy},
	{"invalid page in block", pg.ErrCorrupt, datadir.CloneRemedy},
	{"invalid data in file", pg.ErrCorrupt, datadir.CloneRemedy},
	{"could not access status of transaction", pg.ErrCorrupt, datadir.CloneRemedy},
	{"is not a valid data directory", pg.ErrCorrupt, datadir.CloneRemedy},
	{"cannot continue recovering", pg.ErrCorrupt, datadir.CloneRemedy}, // WAL written with wal_level=minimal
	{"is not a child of this server's history", pg.ErrDiverged, divergedRemedy},
	{"does not contain minimum recovery point", pg.ErrDiverged, divergedRemedy},
}

const divergedRemedy = "rewind the node to a server on the target timeline, or re-clone it"

// missingDataFile matches a message about a missing file of the data directory. It excludes
// pg_tblspc, because a tablespace may be on an unmounted volume. It does not match libraries, whose
// names have no directory.
var missingDataFile = regexp.MustCompile(`"(base|global|pg_(commit_ts|dynshmem|logical|multixact|notify|replslot|serial|snapshots|stat|stat_tmp|subtrans|twophase|wal|xact))[/"].*No such file or directory`)

// Trial classifies the final message of a trial start, which runs without the real data directory.
// It matches only parameter errors. It ignores certificate errors with a relative path, because
// those files may exist in the real data directory.
func Trial(message string) (Pattern, bool) {
	s, known := Find(message, environmentPatterns)
	if !known || !errors.Is(s.Kind, pg.ErrParameter) {
		return Pattern{}, false
	}
	hasAbsolutePath := strings.Contains(message, `"/`)
	if s.Remedy == certificateRemedy && !hasAbsolutePath {
		return Pattern{}, false
	}
	return s, true
}

// Message classifies the final message of a server, given its complete log. Environment problems
// take precedence, because an unreadable file is not necessarily corrupt.
func Message(message, log string) (Pattern, bool) {
	if s, ok := Find(message, environmentPatterns, DiskPatterns, systemPatterns); ok {
		return s, true
	}
	if s, ok := Find(log, DiskPatterns); ok {
		return s, true
	}
	for line := range strings.Lines(log) {
		if s, ok := Find(line, systemPatterns); ok && strings.Contains(line, "DETAIL:") {
			return s, true
		}
	}
	if s, ok := Find(message, damagePatterns); ok {
		return s, true
	}
	if missingDataFile.MatchString(message) {
		return Pattern{Kind: pg.ErrCorrupt, Remedy: datadir.CloneRemedy}, true
	}
	return Pattern{}, false
}

// missingWALPatterns match the final message of a server whose archive recovery is missing WAL.
var missingWALPatterns = []Pattern{
	{text: "could not locate a valid checkpoint record"},
	{text: "could not locate required checkpoint record"},
	{text: "could not find redo location"},
	{text: "recovery ended before configured recovery target was reached"},
	{text: "WAL ends before"},
	{text: "from archive: "}, // the command was not found or was killed by a signal
}

// MissingWAL returns an error if the final message of a server shows that its archive recovery lacked
// WAL, and nil for any other failure. The command argument is the restore command.
func MissingWAL(dir, command, message string) error {
	if _, missing := Find(message, missingWALPatterns); !missing {
		return nil
	}
	fault := &pg.FaultError{
		Kind: pg.ErrRestoreCommand, Path: dir,
		Remedy: "fix the command or the archive; recovery will be retried on the restored data, or with a new restore if you empty the directory",
	}
	if command == "" {
		message = "restore_command is not set: " + message
		fault.Remedy = "set a restore_command that fetches WAL from the archive, or make the backup restore command include all required WAL"
	}
	fault.Err = errors.New(message)
	return fault
}

// harmlessPatterns match routine messages that a server logs early during startup.
var harmlessPatterns = []Pattern{
	{text: "starting PostgreSQL"}, {text: "listening on"}, {text: "skipping missing configuration file"}, {text: "too many background workers"},
}

// Complaint returns the first of the Complaints, or "".
func Complaint(log string) string { return cmp.Or(Complaints(log)...) }

// Complaints returns the log messages that describe configuration problems.
func Complaints(log string) []string {
	var complaints []string
	for line := range strings.Lines(log) {
		_, text, ok := strings.Cut(line, "LOG:  ")
		if _, harmless := Find(text, harmlessPatterns); ok && !harmless {
			complaints = append(complaints, strings.TrimSpace(text))
		}
	}
	return complaints
}

// maxProblemLength limits the size of a node's record.
const maxProblemLength = 2000

// Summarize joins as many problems as fit into maxProblemLength, and at least one.
func Summarize(problems []string) string {
	length := 0
	for i, problem := range problems {
		length += len(problem)
		if i > 0 && length > maxProblemLength {
			return fmt.Sprintf("%s; and %d more", strings.Join(problems[:i], "; "), len(problems)-i)
		}
	}
	return strings.Join(problems, "; ")
}
