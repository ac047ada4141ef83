package admin_test

import (
	"context"
	"fmt"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/memory"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
)

// An Operator needs only the cluster's store.
func ExampleOperator() {
	ctx := context.Background()
	cluster := memory.New(memory.Config{})
	defer cluster.Close()
	store := cluster.Client("operator")
	keys, err := record.NewKeys("service", "orders")
	if err != nil {
		fmt.Println(err)
		return
	}
	// Write the record that the cluster's nodes would have written.
	a := quorum.Member{Node: "a", Incarnation: "1"}
	_, err = dcs.Put(ctx, store, keys.Quorum(), stored.Encode(stored.Quorum{
		Format: stored.Format, Version: 1, Nonce: "n", Mode: quorum.ModeQuorum, Primary: a,
	}))
	if err != nil {
		fmt.Println(err)
		return
	}

	operator, err := admin.NewOperator(admin.OperatorConfig{Store: store, Keys: keys})
	if err != nil {
		fmt.Println(err)
		return
	}
	if err := operator.EnableMaintenance(ctx, "jo"); err != nil {
		fmt.Println(err)
		return
	}
	state, err := operator.Maintenance(ctx)
	fmt.Println(state.On(), state.Primary, state.Absent(), err)

	_, err = operator.ScheduleSwitchover(ctx, admin.SwitchoverRequest{To: "b", By: "jo"})
	fmt.Println(err)
	// Output:
	// true a [a] <nil>
	// switchover refused: no node holds the leader lock
}
