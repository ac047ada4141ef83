package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/workload"
)

// Verdicts, including those of package workload. A run's verdict is its most severe finding.
const (
	verdictOK         = string(workload.VerdictOK)
	verdictStuck      = string(workload.VerdictStuck)
	verdictBroken     = string(workload.VerdictBroken)
	verdictOrder      = "not_linearizable"
	verdictSlow       = "slow"       // nothing was lost, but recovery took too long
	verdictIncomplete = "incomplete" // no violation, but some requested faults were not injected
)

// outageFloor is the shortest gap that counts as an outage. Shorter gaps are normal on a busy host
// for clients that write or read every 50 to 100 ms.
const outageFloor = 300 * time.Millisecond

const (
	// longOutage is the minimum length of an outage that must be explained by a fault. Load alone
	// can cause shorter outages.
	longOutage = time.Second
	// causeTolerance is how long before a fault an outage may start and still be attributed to it.
	// On a busy host, the last acknowledgment can precede the fault by that much.
	causeTolerance = time.Second
)

// result is the content of result.json.
type result struct {
	Verdict string   `json:"verdict"` // ok, lost, two_writers, not_linearizable, stuck, broken, slow, incomplete
	Why     []string `json:"why"`     // the findings, if the verdict is not ok

	Seed     uint64  `json:"seed"`
	Nodes    int     `json:"nodes"`
	DCS      string  `json:"dcs"`
	Mode     string  `json:"mode"`
	Duration float64 `json:"duration_s"`
	Replay   string  `json:"replay"`

	Acknowledged     int      `json:"acknowledged"`
	Unknown          int      `json:"unknown"`
	Failed           int      `json:"failed"`
	Lost             int      `json:"lost"`
	Compared         bool     `json:"compared"` // whether the rows were checked; if not, Lost is meaningless
	TwoWriterWindows []window `json:"two_writer_windows"`

	Registers registerCheck `json:"registers"`

	WriteAvailability float64        `json:"write_availability"` // fraction of time without an outage
	ReadAvailability  float64        `json:"read_availability"`  // the same for reads through a multi-host connection string
	RecoveredS        float64        `json:"recovered_s"`        // time from the last repair until the cluster was healthy, or -1
	Terms             map[string]int `json:"terms"`              // number of terms, by cause

	Injections map[string]int     `json:"injections"` // count by family, including requested families with none
	LeftOut    map[string]string  `json:"left_out"`   // families that this run cannot inject, with the reason
	Outages    map[string]outages `json:"outages"`    // by the family that caused them

	timeline timeline
}

// window is an interval in which a node acknowledged writes while another node was the primary.
type window struct {
	Node     string  `json:"node"`
	Timeline uint32  `json:"timeline"`
	FromS    float64 `json:"from_s"`
	ToS      float64 `json:"to_s"`
	Writes   int     `json:"writes"`
	First    string  `json:"first"`
}

// outages summarizes the write outages caused by one fault family.
type outages struct {
	Count  int       `json:"count"`
	Median float64   `json:"median_s"`
	Max    float64   `json:"max_s"`
	All    []float64 `json:"all_s"` // sorted
}

// outage is a gap between acknowledgments and the fault that caused it.
type outage struct {
	workload.Gap

	cause *injection    // nil if no fault explains it
	quiet time.Duration // longest part of the gap during which no fault was active
}

func (r result) ok() bool { return r.Verdict == verdictOK }

// safe reports whether the run found no problem other than those that depend on the machine's
// speed.
func (r result) safe() bool {
	return r.ok() || r.Verdict == verdictSlow || r.Verdict == verdictIncomplete
}

// judge stops the clients, compares the acknowledged writes with the data, and computes the result.
func (r *runner) judge(ctx context.Context) (result, error) {
	ctx, cancel := context.WithTimeout(ctx, judgeTime)
	defer cancel()
	end := r.clients.Ledger.Now()
	if err := r.clients.stop(); err != nil {
		return result{}, err
	}
	if r.o.sabotage == sabotageLose {
		ids, err := workload.Lose(ctx, r.target(), r.clients.LedgerPath, 3)
		if err != nil {
			return result{}, err
		}
		r.logf("sabotage: deleted the acknowledged rows %v", ids)
	}
	checking, stop := ctx, context.CancelFunc(func() {})
	if r.recovered < 0 {
		// The cluster did not recover, so there may be no leader and no store. Produce a verdict
		// anyway.
		checking, stop = context.WithTimeout(ctx, recoveryLimit)
	}
	defer stop()
	records, err := r.env.records(checking)
	if err != nil && r.recovered >= 0 {
		return result{}, err
	}
	report, checkErr := workload.Check(checking, workload.CheckConfig{
		Ledger: r.clients.LedgerPath, Target: r.target(), Primary: records.Leader.Holder, CatchUp: recoveryLimit,
	})
	if checkErr == nil {
		if checkErr = r.verifyWAL(checking); errors.Is(checkErr, workload.ErrLost) {
			r.walLoss, checkErr = checkErr, nil
		}
		r.logf("%d transactions of the WAL load were acknowledged", r.walLoad.Acknowledged())
		if r.clients.impatient != nil {
			r.logf("clients with a timeout: %v", r.clients.impatient.Counts())
		} else {
			r.logf("NOT TESTED: clients with a timeout, because the module pghad_hold is missing; run make build")
		}
	}
	if checkErr != nil {
		r.logf("could not compare the rows with the ledger: %v", checkErr)
	}
	found := result{
		Verdict: verdictOK, Why: []string{}, Seed: r.plan.Seed, Nodes: r.o.nodes, DCS: r.o.store, Mode: string(r.o.mode), Duration: r.plan.Length.Seconds(),
		Replay:       fmt.Sprintf("go run ./test/chaos -dcs %s -mode %s -plan %s -out DIR", r.o.store, r.o.mode, filepath.Join(r.o.out, "plan")),
		Acknowledged: report.Acknowledged, Unknown: report.Unknown, Failed: report.Failed, Lost: len(report.LostIDs()), Compared: checkErr == nil,
		TwoWriterWindows: windows(report.Conflicts, r.start), Registers: checkRegisters(r.clients.history, r.o.mode),
		RecoveredS: max(r.recovered.Seconds(), -1), Terms: terms(records.History.Value), LeftOut: r.leftOut,
	}
	found.WriteAvailability = availability(r.clients.Writers.Gaps(), r.start, end)
	found.ReadAvailability = availability(r.clients.heartbeat.Gaps(), r.start, end)
	found.count(r)
	seen := r.explain(outagesIn(r.clients.Writers.Gaps(), r.start, end))
	found.measure(seen)
	found.evaluate(r, report, seen, r.panics())
	r.observer.read(records)
	found.compareOutages(r, end)
	found.timeline = r.timeline(end, seen)
	return found, nil
}

// compareOutages checks the outages that pghad has reported against those that the writers saw.
func (r *result) compareOutages(run *runner, end time.Duration) {
	reported := slices.DeleteFunc(run.observer.outages, func(gap workload.Gap) bool { return gap.To < run.start })
	for _, c := range workload.CompareOutages(outagesIn(run.clients.Writers.Gaps(), run.start, end), reported) {
		text := fmt.Sprintf("the write outage at %.1f s lasted %.1f s, and pghad reported %.1f s",
			(c.From - run.start).Seconds(), c.Seen.Seconds(), c.Reported.Seconds())
		run.logf("%s", text)
		// No node can see that only its clients are cut off.
		clientsWereCut := slices.ContainsFunc(run.injections, func(in *injection) bool {
			return in.Verb == "clients-cut" && in.begun < c.From+c.Seen && in.ended > c.From
		})
		if !c.Agrees() && !clientsWereCut {
			r.addf(verdictSlow, "%s", text)
		}
	}
}

// addf records a problem. The first one determines the verdict.
func (r *result) addf(verdict, format string, args ...any) {
	if r.Verdict == verdictOK {
		r.Verdict = verdict
	}
	r.Why = append(r.Why, fmt.Sprintf(format, args...))
}

// windows groups conflicting acknowledgments by node and timeline.
func windows(conflicts []workload.Conflict, start time.Duration) []window {
	found := []window{}
	for _, c := range conflicts {
		from, to := (c.Entry.Sent - start).Seconds(), (c.Entry.Done - start).Seconds()
		at := slices.IndexFunc(found, func(w window) bool { return w.Node == c.Entry.Node && w.Timeline == c.Entry.Timeline })
		if at < 0 {
			found = append(found, window{Node: c.Entry.Node, Timeline: c.Entry.Timeline, FromS: from, ToS: to, Writes: 1, First: c.String()})
			continue
		}
		found[at].FromS, found[at].ToS = min(found[at].FromS, from), max(found[at].ToS, to)
		found[at].Writes++
	}
	return found
}

func terms(history stored.History) map[string]int {
	count := map[string]int{}
	for _, term := range history {
		count[string(term.Cause)]++
	}
	return count
}

// outagesIn returns the gaps of at least outageFloor that overlap an interval.
func outagesIn(gaps *workload.Gaps, from, to time.Duration) []workload.Gap {
	return slices.DeleteFunc(gaps.Between(from, to), func(gap workload.Gap) bool { return gap.Length() < outageFloor })
}

// availability returns the fraction of an interval that is not covered by an outage.
func availability(gaps *workload.Gaps, from, to time.Duration) float64 {
	var gone time.Duration
	for _, gap := range outagesIn(gaps, from, to) {
		gone += min(gap.To, to) - max(gap.From, from)
	}
	return 1 - gone.Seconds()/max(to-from, 1).Seconds()
}

// count counts the injected faults by family.
func (r *result) count(run *runner) {
	r.Injections = map[string]int{}
	for _, family := range run.o.faults {
		if _, left := run.leftOut[family]; !left {
			r.Injections[family] = 0
		}
	}
	for _, i := range run.injections {
		r.Injections[i.Verb] += 0
		if i.err == nil {
			r.Injections[i.Verb]++
		}
	}
	if run.o.plan == nil && len(run.o.faults) == 0 {
		for _, family := range families() {
			if _, left := run.leftOut[family]; !left {
				r.Injections[family] += 0
			}
		}
	}
}

// aftermath returns how long after the end of a fault a new outage can still be attributed to that
// fault. A returning node can trigger another change in the cluster.
func (r *runner) aftermath() time.Duration { return 2 * r.timing().TTL }

// outageLimit returns how long an outage may last while no fault is active. It allows for a lease
// to expire, an election, and a busy host.
func (r *runner) outageLimit() time.Duration { return 3 * r.timing().TTL }

// explain attributes each gap to the latest fault that was active or had recently ended when the
// gap started. It also computes the longest part of the gap without an active fault.
func (r *runner) explain(gaps []workload.Gap) []outage {
	// Ignore incidents that only accompany another fault, such as load.
	done := slices.DeleteFunc(r.injected(), func(i *injection) bool { return faults[i.Verb].draw == nil })
	var all []outage
	for _, gap := range gaps {
		found, calm := outage{Gap: gap}, gap.From
		for _, i := range done {
			if i.begun <= gap.From+causeTolerance && i.begun < gap.To && i.ended+r.aftermath() >= gap.From {
				found.cause = i
			}
			if i.begun < gap.To {
				found.quiet = max(found.quiet, i.begun-calm)
				calm = max(calm, i.ended)
			}
		}
		found.quiet = max(found.quiet, gap.To-calm)
		all = append(all, found)
	}
	return all
}

// measure groups the outages by fault family.
func (r *result) measure(seen []outage) {
	r.Outages = map[string]outages{}
	for _, o := range seen {
		family := "none"
		if o.cause != nil {
			family = o.cause.Verb
		}
		of := r.Outages[family]
		of.All = append(of.All, o.Length().Round(time.Millisecond).Seconds())
		r.Outages[family] = of
	}
	for family, of := range r.Outages {
		slices.Sort(of.All)
		of.Count, of.Median, of.Max = len(of.All), of.All[len(of.All)/2], of.All[len(of.All)-1]
		r.Outages[family] = of
	}
}

// evaluate lists the findings in order of severity. The first one determines the verdict.
func (r *result) evaluate(run *runner, report workload.Report, seen []outage, panics []string) {
	for _, w := range r.TwoWriterWindows {
		r.addf(string(workload.VerdictTwoWriters), "%s acknowledged %d writes on timeline %d while another node was the primary, from %.2f s to %.2f s: %s",
			w.Node, w.Writes, w.Timeline, w.FromS, w.ToS, w.First)
	}
	if r.Lost > 0 && run.o.mode != quorum.ModeAsync {
		r.addf(string(workload.VerdictLost), "%d acknowledged rows are missing; the first is id %d on %s", r.Lost, report.Lost[0].ID, report.Lost[0].Node)
	}
	if run.walLoss != nil && run.o.mode != quorum.ModeAsync {
		r.addf(string(workload.VerdictLost), "%v", run.walLoss)
	}
	if len(report.Resurrected) > 0 {
		r.addf(string(workload.VerdictError), "rows exist although their writes were classified as failed: %v", report.Resurrected)
	}
	if r.Registers.Verdict == registersIllegal && run.o.mode != quorum.ModeAsync {
		r.addf(verdictOrder, "the register history is not linearizable")
	}
	if run.recovered < 0 {
		r.addf(verdictStuck, "the cluster did not recover within %s of the last repair", recoveryTimeout)
	}
	if !r.Compared {
		r.addf(verdictStuck, "could not compare the rows with the ledger, so data loss cannot be ruled out")
	}
	for _, name := range slices.Concat(report.Behind, report.Absent) {
		r.addf(verdictStuck, "could not check the rows on %s: it is not streaming or has not caught up", name)
	}
	for _, line := range panics {
		r.addf(verdictBroken, "an agent crashed: %s", line)
	}
	for _, in := range run.injections {
		if in.isImpossible {
			r.addf(string(workload.VerdictError), "could not inject %s into the repaired cluster: %v", in, in.err)
		}
	}
	if r.Registers.Verdict == registersUnknown {
		r.addf(verdictSlow, "the linearizability check timed out")
	}
	if run.recovered > recoveryLimit {
		r.addf(verdictSlow, "the cluster recovered %.1f s after the last repair; the limit is %s", r.RecoveredS, recoveryLimit)
	}
	for _, o := range seen {
		from, to := (o.From - run.start).Seconds(), (o.To - run.start).Seconds()
		switch {
		case o.Length() < longOutage:
		case o.cause == nil:
			r.addf(verdictSlow, "write outage from %.1f s to %.1f s is not explained by any fault", from, to)
		case o.quiet > run.outageLimit():
			r.addf(verdictSlow, "write outage from %.1f s to %.1f s lasted %.1f s without an active fault; the limit is %s",
				from, to, o.quiet.Seconds(), run.outageLimit())
		}
	}
	for _, family := range slices.Sorted(maps.Keys(r.Injections)) {
		if r.Injections[family] == 0 {
			r.addf(verdictIncomplete, "fault %s was not injected", family)
		}
	}
	for _, family := range run.o.faults {
		if why, left := run.leftOut[family]; left {
			r.addf(verdictIncomplete, "fault %s was not injected: %s", family, why)
		}
	}
}

// text returns a short summary of the result.
func (r result) text() string {
	var b strings.Builder
	lost := strconv.Itoa(r.Lost)
	if !r.Compared {
		lost = "an unknown number"
	}
	fmt.Fprintf(&b, "%s: %d writes acknowledged, %s lost, %d periods with two writers; %d unknown, %d failed\n",
		r.Verdict, r.Acknowledged, lost, len(r.TwoWriterWindows), r.Unknown, r.Failed)
	fmt.Fprintf(&b, "  availability: writes %.1f %%, reads %.1f %%; recovered %.1f s after the last repair; linearizability: %s\n",
		100*r.WriteAvailability, 100*r.ReadAvailability, r.RecoveredS, r.Registers.Verdict)
	for _, why := range r.Why {
		fmt.Fprintf(&b, "  %s\n", why)
	}
	fmt.Fprintf(&b, "  to repeat: %s\n", r.Replay)
	return b.String()
}

// write writes result.json and report.html to a directory.
func (r result) write(dir string) error {
	text, err := json.MarshalIndent(r, "", "  ")
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, "result.json"), append(text, '\n'), 0o644) //nolint:gosec // not secret
	}
	if err != nil {
		return fmt.Errorf("write the result: %w", err)
	}
	return r.writeReport(filepath.Join(dir, "report.html"))
}
