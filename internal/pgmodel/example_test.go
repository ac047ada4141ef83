package pgmodel_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/pghad/pghad/internal/pgmodel"
	"github.com/pghad/pghad/pg"
)

// In this example, the primary is killed while a commit waits for its standby. After the restart
// the row is visible, although the client never got a response and the standby does not have it.
func Example() {
	ctx := context.Background()
	cluster, err := pgmodel.New(pgmodel.Config{Nodes: []pgmodel.Node{{Name: "a"}, {Name: "b"}}})
	must(err)
	run := &pgmodel.Driver{Cluster: cluster}
	a, err := cluster.Controller("a", run)
	must(err)
	b, err := cluster.Controller("b", run)
	must(err)

	setting := pg.SyncSetting{Method: pg.SyncAny, K: 1, Names: []string{"b"}}
	must(a.Init(ctx))
	must(a.StartPrimary(ctx, forever{}, setting))
	must(a.OpenGate(ctx))
	source := pg.Upstream{Host: "a", Port: 5432, Name: "b"}
	_, err = b.Clone(ctx, source)
	must(err)
	must(b.StartStandby(ctx, source))
	cluster.Settle(nil)

	must(cluster.Freeze("b", "receiver"))
	session, err := cluster.Connect("client", "a")
	must(err)
	must(session.Insert("row"))
	_, err = session.Commit()
	must(err)
	cluster.Settle(nil)
	for _, e := range cluster.Enabled() {
		if !e.Timer() {
			fmt.Println("may happen:", e)
		}
	}
	must(cluster.KillPostmaster("a"))
	must(a.StartPrimary(ctx, forever{}, setting))
	row := cluster.Ledger()[0]
	fmt.Println(row.Outcome, "visible:", cluster.Visible("a", row), "on b:", cluster.Contains("b", row))
	// Output: unknown visible: true on b: false
}

// ownServers wraps Servers to substitute a custom controller. The embedded value provides the
// hosts, clients, and faults, which are independent of the controller.
type ownServers struct {
	pgmodel.Servers
	calls map[string]int
}

func (s ownServers) Control(node string) pg.Controller {
	return ownController{s.Servers.Control(node), s.calls}
}

// ownController stands in for your controller. This one only counts calls.
type ownController struct {
	pg.Controller
	calls map[string]int
}

func (c ownController) Fence(ctx context.Context) error {
	c.calls["fence"]++
	return c.Controller.Fence(ctx)
}

// TestCustomControllerConformance runs the recipes against a wrapper around the model's controller.
func TestCustomControllerConformance(t *testing.T) {
	t.Parallel()
	pgmodel.Run(t, func(t *testing.T, names []string) pgmodel.Servers {
		t.Helper()
		return ownServers{pgmodel.Model(0)(t, names), map[string]int{}}
	}, pgmodel.AtOnce(4))
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}
