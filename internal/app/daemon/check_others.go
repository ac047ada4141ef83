package daemon

import (
	"fmt"
	"time"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/statedir"
)

// checkOthers compares the configuration with the records of the running agents. It returns only
// warnings.
func checkOthers(cfg *config.Config, now record.Cluster) (warnings []config.Problem) {
	for _, h := range now.Members {
		member, ttl := h.Value, record.Duration(cfg.Timing.TTL)
		switch {
		case h.Name == cfg.Node && member.Place != "" && member.Place != statedir.Place(cfg):
			warnings = append(warnings, cfg.Remark("node", fmt.Sprintf("duplicate node name: an agent named %s is already running on %s, "+
				"so this agent will not join the cluster; choose another name, or stop the other agent", h.Name, member.Place)))
		case h.Name != cfg.Node && member.TTL != 0 && member.TTL != ttl:
			warnings = append(warnings, cfg.Remark("timing.ttl", fmt.Sprintf("is %s here but %s on %s; "+
				"this cannot lose commits, but the node with the longer TTL may be unable to stay primary during a store outage; use the same value on all nodes",
				cfg.Timing.TTL, time.Duration(member.TTL), h.Name)))
		}
	}
	return warnings
}
