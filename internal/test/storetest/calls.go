package storetest

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
)

// RequireOnly asserts that err wraps want and no other sentinel of package dcs.
func RequireOnly(t *testing.T, err, want error) {
	t.Helper()
	for _, sentinel := range []error{
		dcs.ErrNotFound, dcs.ErrConflict, dcs.ErrSessionLost, dcs.ErrUnavailable, dcs.ErrDenied, dcs.ErrAmbiguous, dcs.ErrInvalid, dcs.ErrClosed,
	} {
		if errors.Is(want, sentinel) {
			require.ErrorIs(t, err, sentinel)
		} else {
			require.NotErrorIs(t, err, sentinel)
		}
	}
}

// RequireClass verifies the errors of a write and a read on a server that fails both in the same way.
func RequireClass(t *testing.T, s dcs.Store, write error, sent func() int64) {
	t.Helper()
	_, err := dcs.Put(t.Context(), s, "/a/k", nil)
	RequireOnly(t, err, write)
	require.EqualValues(t, 1, sent(), "a write must be sent only once")
	require.Equal(t, !errors.Is(write, dcs.ErrAmbiguous), dcs.SurelyNotDone(err))

	read := dcs.ErrUnavailable
	if errors.Is(write, dcs.ErrInvalid) || errors.Is(write, dcs.ErrDenied) {
		read = write
	}
	_, err = s.Get(t.Context(), "/a/k")
	RequireOnly(t, err, read)
	require.EqualValues(t, 2, sent(), "a read must be sent only once")
}

// Interrupted verifies the errors of calls that are interrupted after the server has received them. The
// start function returns the client of a server that closes received instead of answering.
func Interrupted(t *testing.T, start func(t *testing.T, received chan<- struct{}) (_ dcs.Store, stopServer func())) {
	t.Helper()
	for cause, read := range map[string]error{"cancel": context.Canceled, "disconnect": dcs.ErrUnavailable, "close": dcs.ErrClosed} {
		for kind, want := range map[string]error{"write": dcs.ErrAmbiguous, "read": read} {
			t.Run(cause+" during a "+kind, func(t *testing.T) {
				t.Parallel()
				received, result := make(chan struct{}), make(chan error, 1)
				s, stopServer := start(t, received)
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				go func() {
					var err error
					if kind == "write" {
						_, err = dcs.Put(ctx, s, "/k", nil)
					} else {
						_, err = s.Get(ctx, "/k")
					}
					result <- err
				}()
				<-received
				map[string]func(){"cancel": cancel, "disconnect": stopServer, "close": func() { _ = s.Close() }}[cause]()
				err := <-result
				require.ErrorIs(t, err, want)
				RequireOnly(t, err, want)
			})
		}
	}
}
