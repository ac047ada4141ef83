package clusterstate

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/warn"
)

// Unfit returns the reason why the published evidence shows that a node could not serve as the
// primary, or "" if there is no such evidence. It does not need the leader's records. The result may
// affect the health and the preference among candidates, but never membership, k or votes.
func Unfit(now stored.Cluster, node string) string {
	info, _ := now.Member(node)
	switch {
	case info.NoSessions:
		return "its server accepts no new sessions"
	case info.Fitness == nil:
		return ""
	case info.NoRoom && !info.Witness:
		return "its disk is full"
	}
	found := info.Fitness
	return cmp.Or(found.ConfigProblem, found.LoadProblem, found.DatabaseProblem, found.CollationProblem,
		replicationProblem(now, node), archiveProblem(now, node))
}

// archiveProblem returns a reason if a replica could not archive WAL after a promotion, or "". A problem
// that the primary has too is one of the archive, and does not count against the replica.
func archiveProblem(now stored.Cluster, node string) string {
	hasProblem := func(node string) bool {
		info, _ := now.Member(node)
		return info.ArchiveProblem != "" || slices.Contains(info.WarningCodes, string(warn.Archive))
	}
	if info, _ := now.Member(node); info.Witness || !hasProblem(node) || hasProblem(now.Quorum.Value.Primary.Node) {
		return ""
	}
	return "it has no access to the WAL archive"
}

// replicationProblem describes the failed connections between replicas that count against a node, or
// returns "". A failure counts against its target, unless its source cannot connect to any of several
// replicas.
func replicationProblem(now stored.Cluster, node string) string {
	var sources []string
	for _, h := range now.Members {
		failed := h.Value.CannotFollow
		isolated := len(failed) > 1 && !slices.ContainsFunc(now.Members, func(other stored.Host) bool {
			return other.Name != h.Name && other.Name != now.Quorum.Value.Primary.Node && !slices.Contains(failed, other.Name)
		})
		switch {
		case isolated && h.Name == node:
			return "it cannot open a replication connection to any other replica"
		case !isolated && !h.Value.NoSync && slices.Contains(failed, node):
			sources = append(sources, h.Name)
		}
	}
	if len(sources) == 0 {
		return ""
	}
	return strings.Join(sources, ", ") + " cannot open a replication connection to it"
}

// lackOfEvidence returns the reason why a streaming replica does not count toward the health, or "". A
// node that collects no evidence always counts.
func (r Reading) lackOfEvidence(node, leader string) string {
	info, _ := r.Member(node)
	observer, _ := r.Member(leader)
	switch reason := Unfit(r.Cluster, node); {
	case info.Fitness == nil:
		return ""
	case slices.Contains(observer.StaleRecords, node):
		return "its agent has stopped updating its record"
	case reason == "" && !info.Fitness.Recent:
		return "its agent has not completed a check of the server recently"
	default:
		return reason
	}
}

// checkLeaderFitness warns about the leader's own findings. A cluster is degraded if only its replicas
// can open a database, because no automatic failover would bring that database back.
func (r Reading) checkLeaderFitness(h *Health, leader string, available map[string]stored.Member) {
	info, _ := r.Member(leader)
	if info.Fitness == nil {
		return
	}
	if scopes := info.Fitness.WeakCommits; len(scopes) > 0 && r.Quorum.Value.Mode != quorum.ModeAsync {
		warnf(h, warn.SynchronousCommit, "synchronous_commit is lowered for %s, so a failover can lose their latest commits", strings.Join(scopes, ", "))
	}
	if problem := info.Fitness.ConfigProblem; problem != "" {
		warnf(h, warn.Unfit, "leader %s may not survive a reload or restart: %s", leader, problem)
	}
	if problem := info.Fitness.LoadProblem; problem != "" {
		warnf(h, warn.Unfit, "leader %s is faulty: %s; %s", leader, problem, r.restartHint())
		h.Tolerated = 0
		return
	}
	if problem := info.Fitness.DatabaseProblem; problem != "" {
		warnf(h, warn.Unfit, "leader %s is faulty: %s; repair it, or run pghad switchover", leader, problem)
		h.Tolerated = 0
		return
	}
	for _, database := range info.Fitness.Unopened {
		for _, replica := range available {
			if replica.Fitness != nil && slices.Contains(replica.Fitness.Unopened, database) {
				warnf(h, warn.Unfit, "database %q cannot be opened on leader %s or on its replicas; see the PostgreSQL log", database, leader)
				return
			}
		}
	}
}

// checkBinaries warns about the servers that run other code than is installed.
func (r Reading) checkBinaries(h *Health) {
	var nodes []string
	for _, node := range r.Members {
		if slices.Contains(node.Value.Pending, stored.PendingBinaries) {
			nodes = append(nodes, node.Name)
		}
	}
	if len(nodes) > 0 {
		warnf(h, warn.ReplacedBinaries, "the program or libraries of PostgreSQL were replaced while it runs on %s; %s",
			strings.Join(nodes, ", "), r.restartHint())
	}
}

func (r Reading) restartHint() string {
	if r.Maintenance.On() {
		return "end maintenance mode, which lets pghad restart a faulty server at once, and run pghad restart --pending"
	}
	return "run pghad restart --pending"
}

// compareParameters warns about the replicas whose PostgreSQL configuration files differ from the
// leader's, unless they cannot be promoted.
func (r Reading) compareParameters(h *Health, leader string, available map[string]stored.Member) {
	info, _ := r.Member(leader)
	if info.Fitness == nil || !info.Fitness.Recent || info.Fitness.ConfigProblem != "" {
		return
	}
	for _, node := range slices.Sorted(maps.Keys(available)) {
		replica := available[node]
		if replica.Fitness == nil || replica.Witness || replica.NoFailover {
			continue
		}
		ours := info.Fitness.Parameters
		theirs := replica.Fitness.Parameters
		if names := slices.Concat(changedParameters(ours, theirs), changedParameters(theirs, ours)); len(names) > 0 {
			slices.Sort(names)
			warnf(h, warn.ConfigDiffers, "the PostgreSQL configuration files of %s and %s differ in %s; the cluster will behave differently after a failover",
				leader, node, strings.Join(slices.Compact(names), ", "))
		}
	}
}

// changedParameters returns the parameters in ours that are missing or different in theirs. It omits
// those that pghad overrides on either node.
func changedParameters(ours, theirs map[string]string) (names []string) {
	for name, hash := range ours {
		other, set := theirs[name]
		overridden := hash == "" || set && other == ""
		if !overridden && hash != other {
			names = append(names, name)
		}
	}
	return names
}
