package ha_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/role"
	"github.com/pghad/pghad/pg"
)

func TestInstanceReportsEvents(t *testing.T) {
	var seen []string
	note := func(event string) {
		if !slices.Contains(seen, event) {
			seen = append(seen, event)
		}
	}
	withInstances(t, func(t *testing.T, c *instances) {
		c.create()
		c.switchOverTo("b")
		published, _ := c.Records().Member("a")
		require.True(t, published.Config.Unsupported, "no handler applies the cluster-wide configuration")
		require.ElementsMatch(t, []string{"office", "quorum", "gate", "switchover", "election", "start", "leaving"}, seen)
	}, func(cfg *ha.InstanceConfig) {
		cfg.Events = ha.Events{
			Office:     func(ha.OfficeInfo) { note("office") },
			Quorum:     func(ha.QuorumInfo) { note("quorum") },
			Gate:       func(ha.GateInfo) { note("gate") },
			Switchover: func(ha.SwitchoverInfo) { note("switchover") },
			Election:   func(ha.ElectionInfo) { note("election") },
			Start:      func(pg.Role) { note("start") },
			Status: func(status ha.NodeStatus) {
				if status.Leaving && status.Server.GateOpen { // Clients learn of the stop in advance.
					note("leaving")
				}
			},
		}
	})
}

func (c *instances) switchOverTo(name string) {
	c.t.Helper()
	operator := must(admin.NewOperator(admin.OperatorConfig{Store: c.Store.Client("operator"), Keys: c.Keys}))
	must(operator.ScheduleSwitchover(c.t.Context(), admin.SwitchoverRequest{To: name, By: "test"}))
	c.run(15 * time.Second)
	c.requirePrimary(name, 2)
}

func TestInstanceKeepsPermanentSlots(t *testing.T) {
	withInstances(t, func(t *testing.T, c *instances) {
		c.create()
		for _, l := range []*looper{c.a, c.b, c.c} {
			slots := must(l.host.Postgres.Status(t.Context())).Slots
			require.Contains(t, slots, "backup", l.host.Name)
		}
	}, func(cfg *ha.InstanceConfig) { cfg.Slots = []pg.Slot{{Name: "backup"}} })
}

// attachedAPI is an API that reaches no other node.
type attachedAPI struct{ node *ha.Node }

func (a *attachedAPI) Attach(node *ha.Node) (ha.Events, error) {
	a.node = node
	return ha.Events{}, nil
}

func (*attachedAPI) URL() string                               { return "http://api" }
func (*attachedAPI) DrainingClients() (busy, unconfirmed bool) { return false, false }

func (*attachedAPI) AskPromise(context.Context, ha.Peer, ha.PromiseRequest) (ha.Promise, error) {
	return ha.Promise{}, errors.New("unreachable")
}

func TestInstanceRestartsItsServerOnRequest(t *testing.T) {
	apis := map[string]*attachedAPI{}
	withInstances(t, func(t *testing.T, c *instances) {
		c.create()
		before := c.b.Status().Server.Generation
		result := make(chan error, 1)
		go func() { result <- apis["b"].node.Restart(t.Context(), ha.RestartRequest{}) }()
		c.run(10 * time.Second)
		require.Len(t, result, 1, "the restart must have ended")
		require.NoError(t, <-result)
		require.Greater(t, c.b.Status().Server.Generation, before)

		require.NoError(t, c.call(c.b.Close))
		require.Error(t, apis["b"].node.Restart(t.Context(), ha.RestartRequest{}), "a request must not wait for a closed Instance")
	}, func(cfg *ha.InstanceConfig) {
		apis[cfg.Host] = &attachedAPI{}
		cfg.API = apis[cfg.Host]
	})
}

func TestInstanceStepsDownOnlyForASuccessor(t *testing.T) {
	withInstances(t, func(t *testing.T, c *instances) {
		c.create()
		c.observe(c.a, role.Lead)
		require.NoError(t, c.call(func(ctx context.Context) error { return c.a.StepDown(ctx, "test") }))
		c.a.paused = true
		check(c.call(c.a.Close))
		c.run(15 * time.Second)
		c.requirePrimary("b", 1)

		c.c.paused = true
		check(c.call(c.c.Close))
		c.observe(c.b, role.Lead)
		require.ErrorIs(t, c.b.StepDown(t.Context(), "test"), admin.ErrRefused)
		require.NoError(t, c.call(c.b.methods()[role.Lead]), "Lead must be allowed after the refusal")
		require.Equal(t, "b", c.Records().Leader.Holder)
	})
}

// unstoppable is a controller that cannot stop its server while stuck is true.
type unstoppable struct {
	pg.Controller

	stuck *bool
}

func (u unstoppable) Stop(ctx context.Context, mode pg.StopMode) error {
	if *u.stuck {
		return errors.New("the server does not exit")
	}
	return u.Controller.Stop(ctx, mode)
}

func (u unstoppable) Yield(ctx context.Context, to string) (pg.Position, error) {
	if *u.stuck {
		return pg.Position{}, errors.New("the server does not exit")
	}
	return u.Controller.Yield(ctx, to)
}

// Another node may be promoted as soon as the leader lock is free.
func TestInstanceKeepsTheLocksOfAServerThatDoesNotStop(t *testing.T) {
	stuck := false
	withInstances(t, func(t *testing.T, c *instances) {
		c.create()
		stuck = true
		require.Error(t, c.call(c.a.Close))
		require.Equal(t, "a", c.Records().Leader.Holder)
		stuck = false
	}, func(cfg *ha.InstanceConfig) { cfg.Postgres = unstoppable{cfg.Postgres, &stuck} })
}
