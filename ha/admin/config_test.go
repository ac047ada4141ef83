package admin_test

import (
	"encoding/json"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/operation"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/storefault"
)

func configValues(mode string) map[string]json.RawMessage {
	return map[string]json.RawMessage{"mode": json.RawMessage(`"` + mode + `"`)}
}

// TestWriteConfig verifies that the second of two concurrent editors gets a conflict and overwrites
// nothing.
func TestWriteConfig(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newFakeCluster(t)
		o, _ := d.operator("o")
		read, err := o.Config(t.Context())
		require.NoError(t, err)
		require.False(t, read.Record.Exists())
		require.Len(t, read.Nodes, 3)
		wrote, err := o.WriteConfig(t.Context(), read, configValues("async"), "jo")
		require.NoError(t, err)
		require.EqualValues(t, 1, wrote.Version)
		require.Equal(t, wrote.Nonce, d.Records().Config.Value.Nonce)
		require.Equal(t, "jo", d.Records().Config.Value.By)

		_, err = o.WriteConfig(t.Context(), read, configValues("quorum"), "jim")
		require.ErrorIs(t, err, dcs.ErrConflict, "the record was read before the first write")
		require.JSONEq(t, `"async"`, string(d.Records().Config.Value.Values["mode"]))

		// A restored store has an older version than the nodes have applied.
		d.Put(map[string]any{d.keys.Member("b"): stored.Member{Format: 1, Config: &record.ConfigState{Version: 7}}})
		read, err = o.Config(t.Context())
		require.NoError(t, err)
		wrote, err = o.WriteConfig(t.Context(), read, configValues("quorum"), "jim")
		require.NoError(t, err)
		require.EqualValues(t, 8, wrote.Version)

		d.Put(map[string]any{d.keys.Config(): `{"format":99}`})
		read, err = o.Config(t.Context())
		require.NoError(t, err)
		require.ErrorIs(t, read.Err, stored.ErrNewer)
		_, err = o.WriteConfig(t.Context(), read, configValues("quorum"), "jim")
		require.ErrorIs(t, err, admin.ErrRefused)
	})
}

func TestWriteConfigWithoutReply(t *testing.T) {
	t.Parallel()
	late := storefault.Fault{Fail: true, Late: time.Minute}
	writes := func(d *fakeCluster) func(storefault.Call) bool {
		return func(c storefault.Call) bool { return c.Takes(d.keys.Config()) }
	}
	tests := []struct {
		name    string
		rule    func(*fakeCluster) func(storefault.Call) storefault.Fault
		is      error // nil if the write must succeed
		present bool
	}{
		{"the reply is lost", func(d *fakeCluster) func(storefault.Call) storefault.Fault {
			return storefault.First(1, writes(d), storefault.Fault{Mute: true})
		}, nil, true},
		{"the write is lost", func(d *fakeCluster) func(storefault.Call) storefault.Fault {
			return storefault.First(1, writes(d), storefault.Fault{Lost: true})
		}, nil, true},
		{"the write is late", func(d *fakeCluster) func(storefault.Call) storefault.Fault {
			return storefault.First(1, writes(d), late)
		}, nil, true},
		{"all writes are lost", func(d *fakeCluster) func(storefault.Call) storefault.Fault {
			return storefault.First(100, writes(d), storefault.Fault{Lost: true})
		}, dcs.ErrAmbiguous, false},
		{"all writes are late", func(d *fakeCluster) func(storefault.Call) storefault.Fault {
			return storefault.First(100, writes(d), late)
		}, dcs.ErrAmbiguous, true},
		{"another client writes first", func(d *fakeCluster) func(storefault.Call) storefault.Fault {
			done := false
			return func(c storefault.Call) storefault.Fault {
				if !writes(d)(c) || done {
					return storefault.Fault{}
				}
				done = true
				d.Put(map[string]any{d.keys.Config(): record.Config{Format: 1, Version: 1, Nonce: "other"}})
				return storefault.Fault{Mute: true}
			}
		}, dcs.ErrConflict, false},
		{"overwritten while the outcome is unknown", func(d *fakeCluster) func(storefault.Call) storefault.Fault {
			sent := 0
			return func(c storefault.Call) storefault.Fault {
				if !writes(d)(c) {
					return storefault.Fault{}
				}
				if sent++; sent == 1 {
					return storefault.Fault{Mute: true}
				}
				d.Put(map[string]any{d.keys.Config(): record.Config{Format: 1, Version: 2, Nonce: "other"}})
				return storefault.Fault{}
			}
		}, dcs.ErrAmbiguous, false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				d := newFakeCluster(t)
				o, store := d.operator("o")
				read, err := o.Config(t.Context())
				require.NoError(t, err)
				store.SetRule(tt.rule(d))
				wrote, err := o.WriteConfig(t.Context(), read, configValues("async"), "jo")
				store.SetRule(nil)
				time.Sleep(2 * time.Minute) // let delayed writes arrive
				now := d.Records().Config.Value
				require.Equal(t, tt.present, now.Values["mode"] != nil)
				if tt.is == nil {
					require.NoError(t, err)
					require.Equal(t, wrote.Nonce, now.Nonce)
					return
				}
				require.ErrorIs(t, err, tt.is)
			})
		})
	}
}

// TestAwaitConfig verifies that AwaitConfig waits until each node has applied the version or
// reported a problem.
func TestAwaitConfig(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newFakeCluster(t)
		o, _ := d.operator("o")
		read, err := o.Config(t.Context())
		require.NoError(t, err)
		wrote, err := o.WriteConfig(t.Context(), read, configValues("async"), "jo")
		require.NoError(t, err)
		var waited [][]string
		go func() {
			for _, host := range []string{"a", "b"} {
				time.Sleep(time.Second)
				d.Put(map[string]any{d.keys.Member(host): stored.Member{Format: 1, Config: &record.ConfigState{Version: 1}}})
			}
			time.Sleep(time.Second)
			d.Put(map[string]any{d.keys.Member("c"): stored.Member{Format: 1, Config: &record.ConfigState{Problem: operation.ConfigProblem(1, "too much")}}})
		}()
		view, err := o.AwaitConfig(t.Context(), wrote.Version, func(waiting []string) { waited = append(waited, waiting) })
		require.NoError(t, err)
		require.Equal(t, [][]string{{"a", "b", "c"}, {"b", "c"}, {"c"}, nil}, waited)
		require.Equal(t, "version 1: too much", view.Nodes[2].Problem)

		d.Put(map[string]any{d.keys.Config(): record.Config{Format: 1, Version: 3}})
		_, err = o.AwaitConfig(t.Context(), 2, nil)
		require.ErrorIs(t, err, admin.ErrOvertaken)
	})
}
