package clusterstate

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/warn"
	"github.com/pghad/pghad/pg"
)

// These entries of record.ConfigState.Settings hold a value instead of a hash.
const (
	SettingStrict   = "strict"   // "true" or "false"
	SettingEmbedded = "embedded" // "true" if the node runs a member of the embedded etcd
	SettingSite     = "site"     // the other site's cluster, followed by its hosts, separated by spaces
)

// EmbeddedStore is the observed state of the embedded etcd.
type EmbeddedStore struct {
	Members []StoreMember
	Err     error // set if the members could not be listed
}

// StoreMember is a member of the embedded etcd.
type StoreMember struct {
	Node            string
	Votes, Responds bool
}

// HasEmbeddedStore reports whether any node reports that it runs a member of the embedded etcd.
func HasEmbeddedStore(now stored.Cluster) bool {
	return slices.ContainsFunc(now.Members, func(h stored.Host) bool { return settingsOf(h.Value)[SettingEmbedded] == "true" })
}

// settingsOf returns nil for a node whose version does not publish its settings.
func settingsOf(m stored.Member) map[string]string {
	if m.Config == nil {
		return nil
	}
	return m.Config.Settings
}

func warnf(h *Health, code warn.Code, format string, args ...any) {
	h.Warnings = append(h.Warnings, code.Newf(format, args...))
}

// Health assesses the fault tolerance of the cluster. An external store is assumed to be
// independent of the cluster's hosts.
func (r Reading) Health() Health {
	h := Health{Warnings: []pg.Warning{}}
	leader := r.workingLeader()
	if leader == "" {
		warnf(&h, warn.NoWrites, "no leader is known to accept writes")
	}
	streaming, available := r.availableReplicas(&h, leader)
	if leader != "" {
		h.Tolerated = r.replicationTolerance(&h, leader, available)
	}
	r.checkNextStart(&h, leader, available)
	r.checkLeaderFitness(&h, leader, available)
	r.checkBinaries(&h)
	r.checkWitness(&h, streaming, leader != "")
	if r.Store != nil {
		h.Tolerated = min(h.Tolerated, r.storeTolerance(&h))
	}
	r.checkStore(&h)
	r.checkZones(&h, available, leader != "")
	r.checkWraparound(&h)
	r.checkReplay(&h, streaming)
	if !r.replicasReplay() { // nothing bounds the WAL that such a node would have to replay in a failover
		h.Tolerated = 0
	}
	r.compareSettings(&h)
	r.compareParameters(&h, leader, available)
	r.checkLogical(&h)
	if leader, _ := r.Member(r.Leader.Holder); leader.ArchiveProblem != "" {
		warnf(&h, warn.Archive, "%s cannot archive WAL: %s; check the PostgreSQL log on that node", r.Leader.Holder, leader.ArchiveProblem)
	}
	for _, stray := range r.Strays {
		warnf(&h, warn.Stray, "%s", stray)
	}
	siteIsSound := r.checkSite(&h, leader)
	h.Healthy = h.Tolerated > 0 && siteIsSound
	return h
}

// availableReplicas returns the replicas that are streaming and whose agents are running, and
// those among them that a failover can rely on.
func (r Reading) availableReplicas(h *Health, leader string) (streaming, available map[string]stored.Member) {
	streaming = map[string]stored.Member{}
	available = map[string]stored.Member{}
	report, _ := LeaderReport(r.Cluster)
	for _, name := range Nodes(r.Cluster) {
		info, present := r.Member(name)
		direct := info.Follows == "" || info.Follows == leader // The leader cannot observe a cascading replica.
		leaderSeesNoStream := direct && !r.Follows() && report.Nodes[name].Stream != stateStreaming
		unconfirmed := r.Follows() && info.State != stateStreaming // No primary vouches for the node.
		switch {
		case !present:
			warnf(h, warn.NodeDown, "node %s is down; check its host and its log, and start pghad there", name)
		case info.Preserved != "":
			warnf(h, warn.Preserved, "%s", r.describePreserved(name, info.Preserved))
		case leader == "" || name == leader:
		case info.Witness && info.NoSync: // such a witness receives no WAL
		case !mayBeStreaming(info) || r.ProbeError(name) != "" || leaderSeesNoStream || unconfirmed:
			warnf(h, warn.NodeDown, "node %s is not streaming, or is still catching up", name)
		case r.lackOfEvidence(name, leader) != "":
			warnf(h, warn.Unfit, "node %s cannot be relied on in a failover: %s", name, r.lackOfEvidence(name, leader))
			streaming[name] = info
		default:
			streaming[name] = info
			available[name] = info
		}
	}
	return streaming, available
}

// describePreserved explains the operator's choice for a node that may hold commits that its upstream
// lacks.
func (r Reading) describePreserved(node, why string) string {
	keep := "tag the streaming replicas with nofailover, stop the primary's agent, and then run pghad failover --allow-data-loss --to " + node
	if r.Follows() {
		keep = "run pghad promote-cluster; if the source cluster was restored, run pghad reinit --all"
	}
	return fmt.Sprintf("node %s has stopped replicating to preserve its data (%s); to give up that data, run pghad reinit %[1]s; to continue with it instead, %[3]s",
		node, why, keep)
}

// workingLeader returns the node that accepts writes or leads a standby cluster, or "".
func (r Reading) workingLeader() string {
	switch {
	case r.Follows() && r.Stale.IsZero() && !r.Abandoned:
		return r.StandbyLeader.Holder
	case !r.Follows() && r.Judge().Code == Accepting:
		return cmp.Or(r.Leader.Holder, r.ServingPrimary)
	default:
		return ""
	}
}

// replicationTolerance returns the number of nodes that can fail. In the worst case, the leader is
// one of them, and the rest must then hold an election, provide a candidate, and provide a
// synchronous standby for that candidate.
func (r Reading) replicationTolerance(h *Health, leader string, available map[string]stored.Member) int {
	recorded := r.Quorum.Value.Config
	synchronous := recorded.Mode != quorum.ModeAsync && !r.Follows()
	var voters, standbys, candidates int
	for name, replica := range available {
		votes := isRecorded(r.Cluster, quorum.Member{Node: name, Incarnation: replica.Incarnation})
		if votes {
			voters++
		}
		if !replica.NoSync {
			standbys++
		}
		if !replica.NoFailover && (votes || r.Follows()) {
			candidates++
		}
	}
	tolerated := candidates
	if synchronous {
		if len(r.relaxedNodes()) < len(r.Members) {
			standbys-- // One must remain after the failover.
		}
		tolerated = max(min(voters+1-recorded.R(), standbys), 0)
	}
	if info, _ := r.Member(leader); info.Preserved != "" { // a standby leader that no longer replicates
		return 0
	}
	switch {
	case tolerated == 0 && (synchronous || voters == 0):
		warnf(h, warn.Standbys, "too few standbys are available for writes to continue if the leader fails; start or add a node")
	case candidates == 0:
		warnf(h, warn.Candidates, "no available replica may be promoted; check tags.nofailover and tags.failover_priority")
	}
	if r.Maintenance.On() {
		warnf(h, warn.Maintenance, "maintenance mode disables failover; to end it, run pghad maintenance disable")
		return 0
	}
	if !r.Stale.IsZero() {
		warnf(h, warn.StoreMemberDown, "the store is unavailable, so failover is not possible")
		return 0
	}
	return min(tolerated, candidates)
}

// storeTolerance returns the number of members of the embedded etcd that can fail.
func (r Reading) storeTolerance(h *Health) int {
	if r.Store.Err != nil {
		warnf(h, warn.StoreMemberDown, "%v", r.Store.Err)
		return 0
	}
	var voters, responding int
	var members []string
	for _, m := range r.Store.Members {
		members = append(members, m.Node)
		if m.Votes {
			voters++
		}
		switch {
		case !m.Responds:
			warnf(h, warn.StoreMemberDown, "the store member on %s is not responding; check that pghad is running there, and see its log", m.Node)
		case !m.Votes:
			warnf(h, warn.StoreMemberDown, "the store member of %s is still catching up and does not vote", m.Node)
		default:
			responding++
		}
	}
	rule := NewVoters(r.Cluster, members)
	nodes := slices.DeleteFunc(Nodes(r.Cluster), func(name string) bool {
		return !slices.Contains(members, name) && rule.Surplus(name, "")
	})
	without := slices.DeleteFunc(slices.Clone(nodes), func(name string) bool { return slices.Contains(members, name) })
	switch tolerates := (len(r.Store.Members) - 1) / 2; {
	case len(without) > 0 && tolerates < (min(len(nodes), 7)-1)/2:
		warnf(h, warn.StoreMembers, "the store has only %d members for %d nodes; to add one, run pghad bundle NODE and pghad join for %s",
			len(r.Store.Members), len(nodes), strings.Join(without, " and "))
	case tolerates == 0:
		warnf(h, warn.StoreMembers, "the store needs three members to survive the loss of one, but has %d; add a node with pghad bundle", len(r.Store.Members))
	}
	return max(responding-r.storeVotersThatCannotStart()-voters/2-1, 0)
}

// relaxedNodes returns the nodes on which strict is off.
func (r Reading) relaxedNodes() (names []string) {
	for _, h := range r.Members {
		if settingsOf(h.Value)[SettingStrict] == "false" {
			names = append(names, h.Name)
		}
	}
	return names
}

// compareSettings warns about strict being off, and about each setting that differs between nodes.
func (r Reading) compareSettings(h *Health) {
	if relaxed := r.relaxedNodes(); len(relaxed) > 0 && r.Quorum.Value.Mode != quorum.ModeAsync {
		warnf(h, warn.StrictOff, "strict is off on %s, so a primary without standbys acknowledges commits that have no second copy; "+
			"to turn it on, run pghad edit-config --set strict=true", strings.Join(relaxed, ", "))
	}
	nodes := slices.DeleteFunc(slices.Clone(r.Members), func(h stored.Host) bool { return settingsOf(h.Value) == nil })
	keys := map[string]string{}
	for _, node := range nodes {
		maps.Copy(keys, settingsOf(node.Value))
	}
	delete(keys, SettingEmbedded)
	delete(keys, SettingSite) // Its configuration keys are compared.
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		groups := map[string][]string{}
		for _, node := range nodes {
			// A witness never becomes the primary, so only its timing has to match.
			if value := settingsOf(node.Value)[key]; !node.Value.Witness || strings.HasPrefix(key, "timing.") {
				groups[value] = append(groups[value], node.Name)
			}
		}
		if len(groups) <= 1 {
			continue
		}
		var parts []string
		for value, names := range groups {
			if value != "" {
				parts = append(parts, strings.Join(names, ", "))
			}
		}
		slices.Sort(parts)
		text := "has one value on " + strings.Join(parts, " and another on ")
		if unset := groups[""]; len(unset) > 0 {
			text += ", but is not set on " + strings.Join(unset, ", ")
		}
		warnf(h, warn.ConfigDiffers, "%s %s; the cluster will behave differently after a failover", key, text)
	}
}
