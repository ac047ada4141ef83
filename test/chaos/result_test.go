package main

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/test/workload"
)

func TestCheckRegisters(t *testing.T) {
	t.Parallel()
	op := func(kind workload.RegisterKind, value, expected, got int64, outcome workload.Outcome, call, back time.Duration) workload.RegisterOp {
		return workload.RegisterOp{Register: "1", Kind: kind, Value: value, Expected: expected, Got: got, Outcome: outcome, Call: call, Return: back}
	}
	const done, unknown = workload.Acknowledged, workload.Unknown
	wrote := op(workload.RegisterWrite, 1, 0, 1, done, 0, 10)
	for _, test := range []struct {
		name    string
		history []workload.RegisterOp
		want    string
	}{
		{"read after write", []workload.RegisterOp{wrote, op(workload.RegisterRead, 2, 0, 1, done, 20, 30)}, verdictOK},
		{"lost write", []workload.RegisterOp{wrote, op(workload.RegisterRead, 2, 0, 0, done, 20, 30)}, "illegal"},
		{"an unknown write takes effect late", []workload.RegisterOp{
			op(workload.RegisterWrite, 7, 0, 0, unknown, 0, 1), wrote,
			op(workload.RegisterRead, 2, 0, 1, done, 20, 30), op(workload.RegisterRead, 3, 0, 7, done, 40, 50),
		}, verdictOK},
		{"an unknown write is seen and then vanishes", []workload.RegisterOp{
			op(workload.RegisterWrite, 7, 0, 0, unknown, 0, 1), wrote,
			op(workload.RegisterRead, 2, 0, 7, done, 20, 30), op(workload.RegisterRead, 3, 0, 1, done, 40, 50),
		}, "illegal"},
		{"swap with a matching value", []workload.RegisterOp{wrote, op(workload.RegisterSwap, 5, 1, 5, done, 20, 30)}, verdictOK},
		{"swap with a different value", []workload.RegisterOp{wrote, op(workload.RegisterSwap, 5, 3, 1, done, 20, 30)}, verdictOK},
		{"swap that should have failed", []workload.RegisterOp{wrote, op(workload.RegisterSwap, 5, 3, 5, done, 20, 30)}, "illegal"},
	} {
		require.Equal(t, test.want, checkRegisters(test.history, quorum.ModeQuorum).Verdict, test.name)
	}
}

func TestExplain(t *testing.T) {
	t.Parallel()
	second := func(n float64) time.Duration { return time.Duration(n * float64(time.Second)) }
	injected := func(verb string, from, to float64) *injection {
		return &injection{Verb: verb, begun: second(from), ended: second(to)}
	}
	crash, kill := injected("crash", 10, 20), injected("kill-server", 50, 50)
	r := &runner{injections: []*injection{
		crash, kill, injected("load", 50.1, 50.2), {Verb: "freeze", begun: second(80), err: errors.New("no target")},
	}}
	for _, test := range []struct {
		name     string
		from, to float64
		cause    *injection
		quiet    float64
	}{
		{"starts just before a fault", 9.9, 15, crash, 0.1},
		{"starts just after a fault", 10.1, 15, crash, 0},
		{"starts shortly after a fault ends", 25, 27, crash, 2},
		{"starts long after a fault ends", 35, 37, nil, 2},
		{"starts long before a fault", 48, 52, nil, 2},
		{"accompanying incidents are ignored", 50.15, 52, kill, 1.85},
		{"failed injections are ignored", 80, 82, nil, 2},
		{"continues after the fault ends", 12, 45, crash, 25},
		{"continues into the next fault", 12, 55, crash, 30},
	} {
		found := r.explain([]workload.Gap{{From: second(test.from), To: second(test.to)}})
		require.Same(t, test.cause, found[0].cause, test.name)
		require.InDelta(t, test.quiet, found[0].quiet.Seconds(), 0.001, test.name)
	}
}

// TestEvaluate verifies that a missing fault makes a run incomplete, and that more severe findings
// take precedence.
func TestEvaluate(t *testing.T) {
	t.Parallel()
	judge := func(r *runner, found result, report workload.Report, seen ...outage) result {
		found.Verdict, found.Registers.Verdict, found.Compared = verdictOK, verdictOK, true
		found.evaluate(r, report, seen, nil)
		return found
	}
	r := &runner{o: options{mode: quorum.ModeQuorum, faults: []string{"cut"}}, leftOut: map[string]string{}, recovered: time.Second}
	require.Equal(t, verdictOK, judge(r, result{Injections: map[string]int{"cut": 1}}, workload.Report{}).Verdict)
	require.Equal(t, verdictIncomplete, judge(r, result{Injections: map[string]int{"cut": 0}}, workload.Report{}).Verdict)
	lost := workload.Report{Lost: []workload.Loss{{ID: 7, Node: "a"}}}
	require.Equal(t, string(workload.VerdictLost), judge(r, result{Lost: 1, Injections: map[string]int{"cut": 0}}, lost).Verdict)
	gap := outage{From: time.Second, To: 3 * time.Second}
	require.Equal(t, verdictSlow, judge(r, result{}, workload.Report{}, gap).Verdict)
	gap.cause = &injection{}
	require.Equal(t, verdictOK, judge(r, result{}, workload.Report{}, gap).Verdict)
	gap.quiet = r.outageLimit() + 1
	require.Equal(t, verdictSlow, judge(r, result{}, workload.Report{}, gap).Verdict)
	r.leftOut["cut"] = "no root"
	require.Equal(t, verdictIncomplete, judge(r, result{}, workload.Report{}).Verdict)
	r.recovered = recoveryLimit + 1
	require.Equal(t, verdictSlow, judge(r, result{}, workload.Report{}).Verdict)
	require.True(t, judge(r, result{}, workload.Report{}).safe())
	r.injections = []*injection{{err: errors.New("no target"), isImpossible: true}}
	require.False(t, judge(r, result{}, workload.Report{}).safe(), "a slow run must not hide an impossible fault")
	r.recovered = -1
	require.Equal(t, verdictStuck, judge(r, result{}, workload.Report{}).Verdict)

	unread := result{Verdict: verdictOK}
	unread.evaluate(&runner{}, workload.Report{}, nil, nil)
	require.Equal(t, verdictStuck, unread.Verdict, "unchecked rows may have been lost")
	require.Contains(t, unread.text(), "an unknown number lost")
}
