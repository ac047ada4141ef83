package clusterstate

import (
	"slices"

	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/warn"
)

// A node that runs but could not start again is lost at its next restart, whether that is a package
// upgrade or a reboot. The health counts it as lost already. Elections and the quorum do not.

// StartProblem returns the startup check that a node reports as failed, or "".
func StartProblem(info stored.Member) string { return warningOf(info, warn.CannotStart) }

// warningOf returns the text of a node's first warning with a code, or "".
func warningOf(info stored.Member, code warn.Code) string {
	i := slices.Index(info.WarningCodes, string(code))
	if i < 0 || i >= len(info.Warnings) {
		return ""
	}
	return info.Warnings[i]
}

// checkNextStart warns about the nodes that could not start again, and deducts those that the
// replication depends on from the tolerated failures.
func (r Reading) checkNextStart(h *Health, leader string, available map[string]stored.Member) {
	for _, node := range r.Members {
		info := node.Value
		cannotStart := StartProblem(info) != ""
		if cannotStart {
			warnf(h, warn.CannotStart, "node %s may not start again: %s", node.Name, StartProblem(info))
		}
		// A replica with invalid PostgreSQL files is unfit, and so has not been counted.
		if node.Name == leader && info.Fitness != nil && info.Fitness.ConfigProblem != "" {
			cannotStart = true
		}
		_, isAvailable := available[node.Name]
		takesPart := !info.NoFailover || !info.NoSync
		isCounted := node.Name == leader || isAvailable && takesPart
		if cannotStart && isCounted {
			h.Tolerated = max(h.Tolerated-1, 0)
		}
	}
}

// storeVotersThatCannotStart returns the number of responding voters of the embedded etcd whose
// agents could not start again.
func (r Reading) storeVotersThatCannotStart() (count int) {
	for _, m := range r.Store.Members {
		info, _ := r.Member(m.Node)
		if m.Votes && m.Responds && StartProblem(info) != "" {
			count++
		}
	}
	return count
}
