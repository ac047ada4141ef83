package agent_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/pghad/pghad/agent"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/record"
)

// This program is "pghad run" with a policy, an event handler and an additional endpoint.
func ExampleMain() { //nolint:testableexamples // runs until it is stopped
	var promotions atomic.Int64
	agent.Main(agent.Config{
		Policy: ha.Policy{Failover: func(record.Cluster) string {
			if time.Now().Hour() < 6 {
				return "failover is disabled before 6:00"
			}
			return ""
		}},
		Events: ha.Events{Promotion: func(ha.PromotionInfo) { promotions.Add(1) }},
		Routes: map[string]http.Handler{
			"GET /app/promotions": http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				fmt.Fprintln(w, promotions.Load())
			}),
		},
	})
}

// A program with its own command line calls Run, and can tell configuration errors from failures.
func ExampleRun() {
	err := agent.Run(context.Background(), agent.Config{File: "missing.yaml", Env: []string{}, Logger: slog.Default()})
	if errors.Is(err, agent.ErrConfig) {
		fmt.Println("correct the configuration before restarting")
	}
	// Output: correct the configuration before restarting
}
