package quorum

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/pghad/pghad/pg"
)

// Next returns the next step from the recorded quorum and the current setting toward the desired
// state. After performing it, observe again. No step depends on the same caller having performed
// the earlier ones.
func Next(v View) Step {
	step := v.next()
	step.alarms = alarms(v.Sync)
	if len(step.alarms) > 0 {
		step.Why += "; alarm: " + strings.Join(step.alarms, "; ")
	}
	return step
}

func (v View) next() Step {
	if err := v.Recorded.Validate(); err != nil {
		return Step{Kind: None, Why: "invalid quorum record: " + err.Error()}
	}
	if v.Sync.Flush == 0 {
		return Step{Kind: None, Why: "the server is not a primary: it reports no flush position"}
	}
	if !Safe(v.Recorded, v.Sync.Setting) {
		return v.set(Probe(v.Recorded, v.Sync), true, "the current setting acknowledges commits with fewer copies than the record claims")
	}
	if step, change := v.changeMode(); change {
		return step
	}
	goal := v.goal()
	repairing := v.Recorded.K > 0 && isProbe(v.Sync.Setting) && !v.sound()
	switch {
	case goal.narrows && covers(v.Sync.Setting, goal.record):
		return v.claim(goal) // already in progress
	case goal.widens() && (repairing || goal.record.K < v.Recorded.K):
		return goal.write() // commits may be waiting for this change
	case repairing && !v.settled(v.Recorded):
		return v.claim(target{record: v.Recorded, narrows: true, why: "an unsafe setting was in effect, or a change was interrupted"})
	case !v.Sync.Setting.Equal(v.Recorded.PrimarySetting(v.Relaxed)):
		return v.follow()
	case goal.narrows:
		return v.claim(goal)
	case goal.widens():
		return goal.write()
	default:
		return Step{Kind: None, Record: v.Recorded, Why: goal.why, Waits: goal.waits}
	}
}

// set returns a WriteSetting step.
func (v View) set(s pg.SyncSetting, proves bool, why string) Step {
	return Step{Kind: WriteSetting, Record: v.Recorded, Setting: s, proves: proves, Why: why}
}

// follow applies the setting of the record, which is always safe.
func (v View) follow() Step {
	to := v.Recorded.PrimarySetting(v.Relaxed)
	if v.HoldWidening != "" && widens(v.Sync.Setting, to) {
		return Step{Kind: None, Why: "synchronous_standby_names will change once enough nodes have saved the quorum record", Waits: []string{v.HoldWidening}}
	}
	return v.set(to, false, "the current setting differs from the record")
}

// widens reports whether the second setting releases commits that the first setting would block.
func widens(from, to pg.SyncSetting) bool {
	if from.Empty() || to.Empty() {
		return !from.Empty()
	}
	return to.K < from.K || slices.ContainsFunc(to.Names, func(n string) bool { return !from.Has(n) })
}

// changeMode records a new mode. A change to async also sets k to 0 in the record, before the
// setting changes. Any other change keeps k, so the record claims the same number of copies as
// before.
func (v View) changeMode() (Step, bool) {
	if v.Mode == "" || v.Mode == v.Recorded.Mode {
		return Step{}, false
	}
	to := v.Recorded.InMode(v.Mode)
	if err := to.Validate(); err != nil {
		return Step{Kind: None, Why: "cannot record the requested mode: " + err.Error()}, true
	}
	return Step{Kind: WriteRecord, Record: to, Why: fmt.Sprintf("changing to %s mode", v.Mode)}, true
}

// claim returns the next step of a change that makes the record claim more copies of each commit.
// The steps are, in order: apply the setting, wait for the walsenders to reload it, run
// checkpoints, wait for the members to flush the barrier position, and write the record. If the
// record already makes the claim, an unsafe setting is being repaired, and Next finishes by
// applying the recorded setting.
func (v View) claim(goal target) Step {
	to := goal.record
	p := v.Progress
	on := func(kind Kind, waits ...string) Step {
		return Step{Kind: kind, Record: to, Why: goal.why, Waits: waits}
	}
	if !v.wroteSetting() {
		step := on(WriteSetting)
		step.Setting = v.Sync.Setting
		step.Why += "; first rewriting the current setting to override any pending value"
		return step
	}
	if to.K > 0 && (!p.proves || !covers(v.Sync.Setting, to)) {
		step := on(WriteSetting)
		step.Setting = v.proof(to)
		step.proves = true
		return step
	}
	if p.Barrier == 0 {
		// A walsender that still uses the old setting can acknowledge commits with fewer copies,
		// and a barrier that was read now would not cover those commits.
		if adopted, missing := isAdopted(v.Sync, v.listed(), v.Sync.Setting); !adopted {
			return on(AwaitAdoption, missing...)
		}
		if to.K == 0 {
			return on(WriteRecord) // the record claims no copies, so no barrier is needed
		}
		// The setting may have been empty. Commits then do not wait for any standby until the
		// checkpointer has loaded the new setting; see Checkpoints. pghad's module makes them wait
		// earlier, but the record must be true without it.
		if !p.armed && !v.sound() {
			return on(Checkpoint)
		}
		return on(ReadBarrier)
	}
	// Commits from under the old setting may have fewer copies than the new record claims. If the
	// record were written before the barrier is passed, R votes could include none of those copies.
	if passed, missing := Passed(v.Sync, to, p.Barrier); !passed {
		return on(AwaitBarrier, missing...)
	}
	return on(WriteRecord)
}

// listed returns a setting with every name that a walsender may still consider part of
// synchronous_standby_names. The K of the result is not meaningful.
func (v View) listed() pg.SyncSetting {
	all := pg.SyncSetting{Method: pg.SyncAny, K: max(1, v.Sync.Setting.K), Names: slices.Clone(v.Progress.before)}
	for _, m := range v.Recorded.Members {
		all.Names = append(all.Names, m.String())
	}
	return all
}

// proof returns a setting for c such that pg_stat_replication shows when each walsender has
// reloaded it. This is a plain ANY setting if possible, for example after an empty setting, and the
// result of Probe otherwise. A repair always uses Probe, so that a later tracker recognizes the
// work as unfinished.
func (v View) proof(c Config) pg.SyncSetting {
	repairing := v.Recorded.K > 0 && !v.sound()
	if plain := c.Setting(); !repairing && reloadIsVisible(v.Sync, plain) {
		return plain
	}
	return Probe(c, v.Sync)
}

// target is the next desired record. It is either unchanged, claims fewer copies (it widens), or
// claims more (it narrows).
type target struct {
	record  Config
	changes bool
	narrows bool
	why     string
	waits   []string
}

func (a target) widens() bool { return a.changes && !a.narrows }

func (a target) write() Step { return Step{Kind: WriteRecord, Record: a.record, Why: a.why} }

func (v View) stay(why string, waits ...string) target {
	return target{record: v.Recorded, why: why, waits: waits}
}

func (v View) toK(k int, why string) target {
	return target{record: v.Recorded.withK(k), changes: true, narrows: k > v.Recorded.K, why: why}
}

func (v View) without(m Member, why string) target {
	to := v.Recorded
	to.Members = slices.DeleteFunc(slices.Clone(to.Members), func(o Member) bool { return o == m })
	return target{record: to, changes: true, narrows: true, why: why}
}

func (v View) with(m Member) target {
	to := v.Recorded
	to.Members = append(slices.Clone(to.Members), m)
	slices.SortFunc(to.Members, Member.Compare)
	return target{record: to, changes: true, why: fmt.Sprintf("adding %s, which is streaming", m)}
}

// goal chooses the next change. If fewer than k members remain, it first lowers k. It lowers k to
// zero only if no standby can be added and Relaxed is set. Otherwise it removes members, then adds
// members, then adjusts k.
func (v View) goal() target {
	now := v.Recorded
	if now.Inherited != "" && v.InheritedLost && v.Relaxed {
		now.Inherited = ""
		now.AwaitReplica = true
		return target{record: now, changes: true, why: "the server's former synchronous standbys are down"}
	}
	leaving := v.leaving()
	staying := v.staying(leaving)
	left := len(staying)
	admissible := v.admissible(staying)
	// A witness's WAL is a copy of a commit only while another recorded node can replay it. Without
	// such a node, no election could have a winner once the primary fails.
	leaving = v.keepLastReplica(leaving)
	if left < now.K {
		if v.usesZones() && len(admissible) > 0 && !v.isNear(admissible[0]) {
			return v.with(admissible[0]) // a lower k could let commits stay in the primary's zone
		}
		minK := v.minK()
		if len(admissible) > 0 {
			minK = 1
		}
		if k := max(left, minK); k < now.K {
			return v.toK(k, fmt.Sprintf("only %d of %d members are left", left, len(now.Members)))
		}
		if len(admissible) > 0 {
			return v.with(admissible[0])
		}
		return v.stay("commits are blocked: no other standby is streaming, and strict mode does not allow the primary to commit alone", v.absent()...)
	}
	if len(leaving) > 0 {
		// With zones, the other members may stay down indefinitely, so the replacement comes first.
		if to := v.removal(leaving[0].member, leaving[0].why); to.changes || !v.usesZones() || len(admissible) == 0 {
			return to
		}
	}
	if m, surplus := v.surplus(); surplus && now.K > 1 {
		return v.toK(1, "sync mode requires k = 1")
	} else if surplus {
		return v.removal(m, fmt.Sprintf("removing %s, which %s mode does not need", m, now.Mode))
	}
	if len(admissible) > 0 && (now.Mode != ModeSync || v.allMembersDown()) {
		return v.addition(staying, admissible[0])
	}
	return v.adjustK(staying)
}

// removal returns the target that removes a member, once the other members can provide k
// acknowledgments. Until then, commits may still need that member.
func (v View) removal(m Member, why string) target {
	to := v.without(m, why)
	if streaming(v.Sync, to.record.Members) < v.Recorded.K {
		return v.stay(why+", once enough other members are streaming", v.absent()...)
	}
	return to
}

// adjustK moves k toward the value for the mode and the number of members.
func (v View) adjustK(staying []Member) target {
	now := v.Recorded
	want := v.wantK(len(now.Members))
	if len(staying) < len(now.Members) { // commits must not wait for a member that only keepLastReplica retains
		want = min(want, len(staying))
	}
	switch {
	case now.K > want:
		return v.toK(want, fmt.Sprintf("setting k = %d for %s", want, formatMemberCount(len(now.Members))))
	case now.K == want && now.WaitsForReplica(v.Relaxed):
		return v.stay("commits are blocked: no standby is streaming yet, and strict mode does not allow the primary to commit alone")
	case now.K == want:
		return v.stay("up to date", v.absent()...)
	case streaming(v.Sync, now.Members) <= now.K:
		return v.stay(fmt.Sprintf("will set k = %d once enough members are streaming", want), v.absent()...)
	default:
		return v.toK(now.K+1, fmt.Sprintf("setting k = %d for %s", want, formatMemberCount(len(now.Members))))
	}
}

func formatMemberCount(n int) string {
	if n == 1 {
		return "one member"
	}
	return fmt.Sprintf("%d members", n)
}

// wantK returns the value of k for n members.
func (v View) wantK(n int) int {
	var k int
	switch v.Recorded.Mode {
	case ModeQuorum:
		k = (n + 1) / 2
	case ModeSync:
		k = min(n, 1)
	case ModeAsync:
		return 0
	}
	if v.MaxK > 0 {
		k = min(k, v.MaxK)
	}
	return k
}

// minK returns the lower limit of k.
func (v View) minK() int {
	if !v.Relaxed && v.Recorded.Mode != ModeAsync {
		return min(v.Recorded.K, 1)
	}
	return 0
}

type memberRemoval struct {
	member Member
	why    string
}

// leaving returns the recorded members that must be removed, in the record's order.
func (v View) leaving() []memberRemoval {
	var leavers []memberRemoval
	for _, m := range v.Recorded.Members {
		if why := v.leaves(m); why != "" {
			leavers = append(leavers, memberRemoval{m, why})
		}
	}
	if surplus, found := v.zoneSurplus(v.staying(leavers)); found {
		leavers = append(leavers, surplus)
	}
	return leavers
}

// staying returns the recorded members that are not being removed.
func (v View) staying(leaving []memberRemoval) []Member {
	return slices.DeleteFunc(slices.Clone(v.Recorded.Members), func(m Member) bool {
		return slices.ContainsFunc(leaving, func(r memberRemoval) bool { return r.member == m })
	})
}

// leaves returns the reason why a recorded member must be removed, or "".
func (v View) leaves(m Member) string {
	if m.Node == v.Recorded.Primary.Node {
		return fmt.Sprintf("removing %s, a former incarnation of the primary", m)
	}
	for _, c := range v.Candidates {
		switch {
		case c.Member == m && c.NoSync:
			return fmt.Sprintf("removing %s, which has nosync set", m)
		case c.Member != m && c.Member.Node == m.Node:
			return fmt.Sprintf("removing %s, which was replaced by %s", m, c.Member)
		}
	}
	if m.IsWitness() && !slices.ContainsFunc(v.Recorded.Members, hasData) {
		return fmt.Sprintf("removing %s, a witness whose WAL no member could replay", m)
	}
	// With zones, a member that is down normally stays recorded. A quorum that shrank to the nodes
	// of one zone would acknowledge commits that only that zone has.
	if slices.Contains(v.Lost, m) && !v.holdsPlace(m) {
		return fmt.Sprintf("removing %s, which is down", m)
	}
	return ""
}

// allMembersDown reports whether every member with data is silent, or neither streams nor holds its lock. In sync mode,
// another standby is then added immediately, so that commits do not have to wait for the removal
// delay. A lost member's lock does not count, because its agent can keep running after replication
// has failed.
func (v View) allMembersDown() bool {
	return !slices.ContainsFunc(v.Recorded.Members, func(m Member) bool {
		holdsLock := slices.ContainsFunc(v.Candidates, func(c Candidate) bool { return c.Member == m })
		lockCounts := holdsLock && !slices.Contains(v.Lost, m)
		isPresent := lockCounts || Streams(v.Sync, m)
		return hasData(m) && isPresent && !slices.Contains(v.Silent, m)
	})
}

// surplus returns the least preferred streaming member if sync mode has more than one. A member
// that is silent or not streaming is never surplus: it either returns or is removed as lost.
func (v View) surplus() (Member, bool) {
	members := slices.DeleteFunc(slices.Clone(v.Recorded.Members), func(m Member) bool {
		return !Streams(v.Sync, m) || slices.Contains(v.Silent, m)
	})
	if v.Recorded.Mode != ModeSync || len(members) < 2 {
		return Member{}, false
	}
	return slices.MinFunc(members, v.comparePreference), true
}

// comparePreference orders members from the least to the most preferred: witnesses first, then by
// priority, then by name in reverse.
func (v View) comparePreference(a, b Member) int {
	return cmp.Or(compareBools(hasData(a), hasData(b)), cmp.Compare(v.priorityOf(a), v.priorityOf(b)), b.Compare(a))
}

func (v View) priorityOf(m Member) int {
	for _, c := range v.Candidates {
		if c.Member == m {
			return c.Priority
		}
	}
	return 0
}

// ready returns the candidates that are streaming with their exact name and have little lag.
func (v View) ready() (members []Member) {
	for _, c := range v.Candidates {
		if v.isReady(c) {
			members = append(members, c.Member)
		}
	}
	return members
}

func (v View) isReady(c Candidate) bool {
	w, ok := sender(v.Sync, c.Member)
	if !ok || w.State != "streaming" {
		return false
	}
	if c.NoSync || v.Recorded.isRecorded(c.Member) {
		return false
	}
	// Another incarnation of the primary's node would be removed again at once; see leaves.
	if c.Member.Node == v.Recorded.Primary.Node {
		return false
	}
	return uint64(w.Flush)+v.MaxLag >= uint64(v.Sync.Flush)
}

// admissible returns the candidates that can be added now, best first. A witness must wait for a
// member with data; see keepLastReplica. Nodes in the primary's zone come last; see addition.
func (v View) admissible(staying []Member) []Member {
	members := slices.DeleteFunc(v.ready(), func(m Member) bool {
		if m.IsWitness() && !v.mayAddWitness() {
			return true
		}
		return v.room(staying, m.Node) <= 0
	})
	slices.SortFunc(members, func(a, b Member) int {
		return cmp.Or(compareBools(v.isNear(a), v.isNear(b)), v.comparePreference(b, a))
	})
	return members
}

// absent returns a message for each recorded member that is not streaming.
func (v View) absent() []string {
	var messages []string
	for _, m := range v.Recorded.Members {
		if !Streams(v.Sync, m) {
			messages = append(messages, fmt.Sprintf("%s is not streaming", m))
		}
	}
	return messages
}

// alarms reports application names that have the form of a member name and are used by more than
// one walsender.
func alarms(view pg.SyncView) []string {
	count := map[string]int{}
	var found []string
	for _, w := range view.Senders {
		if _, err := ParseMember(w.Name); err != nil {
			continue
		}
		count[w.Name]++
		if count[w.Name] == 2 {
			found = append(found, fmt.Sprintf("multiple walsenders are named %s, so none of them counts", w.Name))
		}
	}
	return found
}
