package client

import (
	"errors"

	"github.com/jackc/pgx/v5/pgconn"
)

// These are the SQLSTATE codes that the controller handles.
const (
	FeatureNotSupported    = "0A000"
	InvalidPassword        = "28P01"
	NotAdmitted            = "28000"
	UndefinedDatabase      = "3D000"
	NotGranted             = "42501"
	UndefinedObject        = "42704"
	TooManyConnections     = "53300"
	ProgramLimitExceeded   = "54000"
	NotInPrerequisiteState = "55000"
	ObjectInUse            = "55006"
	LockNotAvailable       = "55P03"
	QueryCanceled          = "57014"
	CannotConnectNow       = "57P03" // the server is starting up or shutting down
	UndefinedFile          = "58P01"
)

// SQLState returns the SQLSTATE of a server error, or "" for any other error.
func SQLState(err error) string {
	if pgErr := (*pgconn.PgError)(nil); errors.As(err, &pgErr) {
		return pgErr.Code
	}
	return ""
}
