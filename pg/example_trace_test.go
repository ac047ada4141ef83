package pg_test

import (
	"context"
	"fmt"

	"github.com/pghad/pghad/pg"
)

// stoppedServer stands in for a real controller.
type stoppedServer struct{ pg.Controller }

func (stoppedServer) Checkpoint(context.Context) error { return pg.ErrNotRunning }

// The wrapper reports every failed call.
func ExampleTrace() {
	server := pg.Trace(stoppedServer{}, func(_ context.Context, method string) func(error) {
		return func(err error) {
			if err != nil {
				fmt.Println(method, "failed")
			}
		}
	})
	_ = server.Checkpoint(context.Background())
	// Output: Checkpoint failed
}
