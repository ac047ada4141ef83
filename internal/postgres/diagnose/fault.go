package diagnose

import (
	"context"
	"errors"
	"net"
	"strings"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/pg"
)

// Pattern maps a substring of a PostgreSQL message to a kind of error and a remedy.
type Pattern struct {
	text   string
	Kind   error
	Remedy string
}

// DiskPatterns match disk problems in the messages of the server and its tools.
var DiskPatterns = []Pattern{
	{"No space left on device", pg.ErrDiskFull, "free up space on the file system"},
	{"Disk quota exceeded", pg.ErrDiskFull, "raise the user's disk quota, or free up space"},
	{"Permission denied", pg.ErrPermission, "make the server's user the owner of the files"},
	{"Read-only file system", pg.ErrPermission, "remount the file system read-write; check the kernel log for the cause"},
}

// connectionPatterns match connection failures in the messages of tools that connect to another
// server.
var connectionPatterns = []Pattern{
	{"password authentication failed", pg.ErrPassword, passwordRemedy},
	{"no password supplied", pg.ErrPassword, passwordRemedy},
	{"pg_hba.conf", pg.ErrRefused, HBARemedy},
	{"Connection refused", pg.ErrUnreachable, reachRemedy},
	{"No route to host", pg.ErrUnreachable, reachRemedy},
	{"timeout expired", pg.ErrUnreachable, reachRemedy},
	{"could not translate host name", pg.ErrUnreachable, reachRemedy},
}

const (
	passwordRemedy = "set Config.ReplicationPassword to the role's password on all nodes, or change the password on that server with ALTER ROLE" //nolint:gosec // not a credential
	HBARemedy      = "in that server's pg_hba.conf, allow the replication role from this host, both for replication and for the controller's database"
	reachRemedy    = "check that PostgreSQL is running and listening on this address, and that no firewall blocks it"
	HistoryRemedy  = "copy the file from another server's pg_wal or from the archive, or re-clone the node"
)

// SessionPatterns match FATAL messages that affect only one session, not the server.
var SessionPatterns = []Pattern{
	{text: "the database system is "},
	{text: "terminating connection due to"},
	{text: "archive command failed"},
	{text: "authentication failed"},
	{text: "no pg_hba.conf entry"},
	{text: "pg_hba.conf rejects"},
	{text: "terminating walreceiver"},
	{text: "could not connect to the primary server"},
	{text: "WAL stream"},
	{text: "could not start WAL streaming"},
	{text: "end-of-streaming message"},
}

// Find returns the first pattern in lists that occurs in text.
func Find(text string, lists ...[]Pattern) (Pattern, bool) {
	for _, patterns := range lists {
		for _, s := range patterns {
			if strings.Contains(text, s.text) {
				return s, true
			}
		}
	}
	return Pattern{}, false
}

// ToolFault converts the failure of a PostgreSQL tool into a *pg.FaultError if an operator can fix
// the cause, either in the local directory at path or on the server at address. It returns other
// errors unchanged.
func ToolFault(path, address string, err error) error {
	failed := (*process.ToolError)(nil)
	if !errors.As(err, &failed) {
		return err
	}
	if reason := process.LastLine(failed.Output); strings.Contains(reason, ".history\"") && strings.Contains(reason, "could not open file") {
		return &pg.FaultError{Kind: pg.ErrNoHistory, Path: path, Err: err, Remedy: HistoryRemedy}
	}
	if s, ok := Find(failed.Output, connectionPatterns); ok && address != "" {
		return &pg.FaultError{Kind: s.Kind, Address: address, Err: err, Remedy: s.Remedy}
	}
	if s, ok := Find(failed.Output, DiskPatterns); ok {
		return &pg.FaultError{Kind: s.Kind, Path: path, Err: err, Remedy: s.Remedy}
	}
	return err
}

// shortError wraps an error with a shorter message.
type shortError struct {
	error
	text string
}

func (e shortError) Error() string { return e.text }
func (e shortError) Unwrap() error { return e.error }

// shorten reduces a connection error to a single cause. The driver's message repeats the cause for
// each connection attempt.
func shorten(err error, operation *net.OpError) error {
	text, _, found := strings.Cut(err.Error(), ": failed to connect to `") // the text before this is the context's cancellation cause
	if !found && operation != nil {
		text = operation.Error()
	}
	if at := strings.LastIndex(text, "FATAL: "); at >= 0 { // prefer the server's own message
		text = text[at:]
	}
	return shortError{err, text}
}

// DialFault converts a failure to connect to another server into a *pg.FaultError if it recognizes
// the cause.
func DialFault(address string, err error) error {
	fault := &pg.FaultError{Address: address, Err: err}
	var operation *net.OpError
	switch state := client.SQLState(err); {
	case err == nil:
		return nil
	case state == client.InvalidPassword:
		fault.Kind = pg.ErrPassword
		fault.Remedy = passwordRemedy
		fault.Err = shorten(err, nil)
	case state == client.NotAdmitted:
		fault.Kind = pg.ErrRefused
		fault.Remedy = HBARemedy
		fault.Err = shorten(err, nil)
	case state == "" && (errors.As(err, &operation) || errors.Is(err, context.DeadlineExceeded)):
		fault.Kind = pg.ErrUnreachable
		fault.Remedy = reachRemedy
		fault.Err = shorten(err, operation)
	default:
		return err
	}
	return fault
}

// Unresponsive returns nil if err shows that the server responded. Otherwise it returns err, which
// means that the server was unreachable, starting up or shutting down.
func Unresponsive(err error) error {
	state := client.SQLState(err)
	answered := state != "" && state != client.CannotConnectNow
	loginRejected := errors.Is(err, pg.ErrPassword) || errors.Is(err, pg.ErrRefused)
	if answered || loginRejected {
		return nil
	}
	return err
}
