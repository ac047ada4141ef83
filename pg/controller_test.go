package pg_test

import (
	"context"
	"reflect"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/pg"
)

type pinger struct {
	pg.Wrapper

	ping func() error
}

func (p pinger) Ping(context.Context, pg.Upstream) error { return p.ping() }

func TestTraceSurroundsCall(t *testing.T) {
	t.Parallel()
	var events []any
	inner := pinger{ping: func() error { events = append(events, "call"); return pg.ErrNoData }}
	traced := pg.Trace(inner, func(_ context.Context, method string) func(error) {
		events = append(events, method)
		return func(err error) { events = append(events, err) }
	})
	require.ErrorIs(t, traced.Ping(t.Context(), pg.Upstream{}), pg.ErrNoData)
	require.Equal(t, []any{"Ping", "call", pg.ErrNoData}, events)
}

func TestTraceCoversAllMethodsWithErrors(t *testing.T) {
	t.Parallel()
	traced := reflect.ValueOf(pg.Trace(pinger{}, func(_ context.Context, method string) func(error) { panic(method) }))
	for method := range reflect.TypeFor[pg.Controller]().Methods() {
		if n := method.Type.NumOut(); n == 0 || method.Type.Out(n-1) != reflect.TypeFor[error]() {
			continue
		}
		var args []reflect.Value
		for parameter := range method.Type.Ins() {
			args = append(args, reflect.Zero(parameter))
		}
		require.PanicsWithValue(t, method.Name, func() { traced.MethodByName(method.Name).Call(args) })
	}
}

// TestUnsupportedOmitsProtections verifies that a controller cannot inherit a method that protects
// commits, so that lacking one is a compile error.
func TestUnsupportedOmitsProtections(t *testing.T) {
	t.Parallel()
	for _, name := range []string{
		"Supports", "Fingerprint", "CompareWAL", "RecoveryEnd", "StandbyEnd", "SwitchSegment", "CanRetain", "Retain",
	} {
		_, required := reflect.TypeFor[pg.Controller]().MethodByName(name)
		require.True(t, required, name)
		_, inherited := reflect.TypeFor[pg.Unsupported]().MethodByName(name)
		require.False(t, inherited, name)
	}
}
