package role_test

import (
	"fmt"

	"github.com/pghad/pghad/internal/decide/role"
	"github.com/pghad/pghad/pg"
)

// A member follows the leader, loses it, loses the store, and finally runs a primary without a
// write lease.
func ExampleDecide() {
	view := role.View{
		Name: "b", ClusterSystemID: "7201", Records: true, SavedSystemID: "7201", SystemID: "7201", IsRecorded: true, AnotherPrimaryIsRecorded: true,
		Data: role.DataPresent, Process: pg.ProcessRunning, Role: pg.RoleStandby, Leader: "a",
	}
	fmt.Println(role.Decide(view))
	view.Leader = ""
	fmt.Println(role.Decide(view))
	view.StoreErr = "connection refused"
	fmt.Println(role.Decide(view))
	view.Role = pg.RolePrimary
	fmt.Println(role.Decide(view))
	// Output:
	// follow: a is the leader
	// elect: there is no leader
	// wait: the store is unavailable (connection refused); making no changes until that is resolved
	// stop: the server accepts writes, but this node has no write lease
}
