package pg_test

import (
	"context"
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/pg"
)

// pinger is a controller with one optional interface.
type pinger struct {
	pg.Wrapper

	ping func() error
}

func (p pinger) Ping(context.Context, pg.Upstream) error { return p.ping() }

func TestAs(t *testing.T) {
	t.Parallel()
	inner := pinger{ping: func() error { return pg.ErrNoData }}
	outer := pinger{pg.Wrapper{Controller: inner}, func() error { return pg.ErrCorrupt }}
	for want, controller := range map[error]pg.Controller{pg.ErrNoData: inner, pg.ErrCorrupt: outer} {
		wrapped := pg.Wrapper{Controller: pg.Trace(controller, func(context.Context, string) func(error) { return nil })}
		found, ok := pg.As[pg.Pinger](wrapped)
		require.True(t, ok)
		require.ErrorIs(t, found.Ping(t.Context(), pg.Upstream{}), want)
		_, ok = pg.As[pg.Suspender](wrapped)
		require.False(t, ok, "a wrapper must not add an interface")
	}
	_, ok := pg.As[pg.Pinger](struct{ pg.Controller }{inner})
	require.False(t, ok)
}

func TestTraceSurroundsCall(t *testing.T) {
	t.Parallel()
	var events []any
	inner := pinger{ping: func() error { events = append(events, "call"); return pg.ErrNoData }}
	found, _ := pg.As[pg.Pinger](pg.Trace(inner, func(_ context.Context, method string) func(error) {
		events = append(events, method)
		return func(err error) { events = append(events, err) }
	}))
	require.ErrorIs(t, found.Ping(t.Context(), pg.Upstream{}), pg.ErrNoData)
	require.Equal(t, []any{"Ping", "call", pg.ErrNoData}, events)
}

// TestTraceCoversAllMethods calls every method in the package's interfaces that takes a context and
// has a result, so that a new optional interface cannot be forgotten.
func TestTraceCoversAllMethods(t *testing.T) {
	t.Parallel()
	traced := pg.Trace(pinger{}, func(_ context.Context, method string) func(error) { panic(method) })
	optional, _ := pg.As[pg.Pinger](traced)
	files, err := filepath.Glob("*.go")
	require.NoError(t, err)
	count := 0
	for _, name := range files {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, 0)
		require.NoError(t, err)
		for node := range ast.Preorder(file) {
			declared, ok := node.(*ast.InterfaceType)
			if !ok {
				continue
			}
			for _, field := range declared.Methods.List {
				if signature, ok := field.Type.(*ast.FuncType); !ok || signature.Params.NumFields() == 0 || signature.Results == nil {
					continue
				}
				name := field.Names[0].Name
				method := reflect.ValueOf(traced).MethodByName(name)
				if !method.IsValid() {
					method = reflect.ValueOf(optional).MethodByName(name)
				}
				require.True(t, method.IsValid(), "add %s to trace.go", name)
				var args []reflect.Value
				for parameter := range method.Type().Ins() {
					args = append(args, reflect.Zero(parameter))
				}
				require.PanicsWithValue(t, name, func() { method.Call(args) })
				count++
			}
		}
	}
	require.Greater(t, count, reflect.TypeFor[pg.Controller]().NumMethod())
}
