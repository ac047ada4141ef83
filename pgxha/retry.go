package pgxha

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// SQLSTATE codes.
const (
	invalidText          = "22P02"
	undefinedStatement   = "26000"
	activeTransaction    = "25001"
	undefinedTable       = "42P01"
	undefinedSchema      = "3F000"
	serializationFailure = "40001"
	deadlockDetected     = "40P01"
	lockNotAvailable     = "55P03"
	tooManyConnections   = "53300"
	notAuthorized        = "28000" // a new primary rejects clients until it has opened
)

// maxLostAttempts limits the retries of a function whose connection is lost every time, because
// the function itself may be crashing the server.
const maxLostAttempts = 10

// acquire acquires a connection, and retries the errors that a change of the primary can cause.
func acquire[Conn any](ctx context.Context, from func(context.Context) (*Conn, error)) (*Conn, error) {
	var previous error
	for try := 0; ; try++ {
		conn, err := from(ctx)
		switch {
		case err == nil:
			return conn, nil
		case ctx.Err() != nil:
			return nil, errors.Join(err, previous)
		case !transient(err):
			return nil, err
		case !backoff(ctx, try):
			return nil, errors.Join(ctx.Err(), err)
		}
		previous = err
	}
}

// retrier decides whether a transaction that did not commit is run again.
type retrier struct{ tries, lost int }

// wait waits until the next attempt may start, or returns the error to report instead.
func (r *retrier) wait(ctx context.Context, err error, lost bool) error {
	switch code := sqlState(err); {
	case code == serializationFailure || code == deadlockDetected:
	case errors.Is(err, errMarkerChanged): // at most once per connection and row
	case !lost, code != "" && !transient(err), errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		// A timeout of the application or of the session also closes the connection.
		return err
	default:
		r.lost++
		if r.lost == maxLostAttempts {
			return fmt.Errorf("pgxha: the connection was lost in %d attempts: %w", r.lost, err)
		}
	}
	r.tries++
	if !backoff(ctx, r.tries-1) {
		return errors.Join(ctx.Err(), err)
	}
	return nil
}

// transient reports whether err is a network error, or a server error that is expected while a
// server starts or stops.
func transient(err error) bool {
	if code := sqlState(err); code != "" {
		operatorIntervention := strings.HasPrefix(code, "57")
		connectionException := strings.HasPrefix(code, "08")
		loginRefused := code == notAuthorized || code == tooManyConnections
		return operatorIntervention || connectionException || loginRefused
	}
	if _, invalid := errors.AsType[*tls.CertificateVerificationError](err); invalid {
		return false
	}
	_, connecting := errors.AsType[*pgconn.ConnectError](err)
	_, network := errors.AsType[net.Error](err)
	return connecting || network
}

// sqlState returns the SQLSTATE of a server error, or "" for any other error.
func sqlState(err error) string {
	if server, ok := errors.AsType[*pgconn.PgError](err); ok {
		return server.Code
	}
	return ""
}

// backoff waits for a random time whose limit doubles with each try, from 4 ms to 256 ms. It returns
// false if ctx ends first.
func backoff(ctx context.Context, try int) bool {
	return sleep(ctx, rand.N(4*time.Millisecond<<min(try, 6)))
}
