// Command policy is the pghad agent with a custom failover policy. See docs/embedding.md.
package main

import (
	"os"

	"github.com/pghad/pghad/agent"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/record"
)

func main() {
	agent.Main(agent.Config{Policy: ha.Policy{Failover: func(record.Cluster) string {
		if _, err := os.Stat(os.Getenv("FREEZE_FILE")); err == nil {
			return "failover is blocked by a change freeze"
		}
		return ""
	}}})
}
