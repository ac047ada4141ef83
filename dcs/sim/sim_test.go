package sim

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/internal/test/prove"
)

// counter increments a counter in the store while it holds a lock.
func counter(ctx context.Context, env *Env) error {
	locker, err := lock.NewLocker(lock.LockerConfig{Store: env.Store, Clock: env.Clock, Wall: env.Wall, Logger: env.Logger})
	if err != nil {
		return err
	}
	err = locker.Run(ctx, "/lock", []byte(env.Node), func(ctx context.Context, lease *lock.Lease) error {
		for ctx.Err() == nil {
			count(ctx, env, lease.Guard())
			env.Clock.Sleep(time.Second)
		}
		return context.Cause(ctx)
	})
	return errors.Join(err, locker.Close(context.WithoutCancel(ctx)))
}

func count(ctx context.Context, env *Env, guards ...dcs.Guard) {
	ctx, cancel := env.Clock.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	kv, err := env.Store.Get(ctx, "/count")
	if err != nil && !errors.Is(err, dcs.ErrNotFound) {
		return
	}
	n, _ := strconv.Atoi(string(kv.Value)) // 0 if the key does not exist yet
	_, err = env.Store.Commit(ctx, dcs.Txn{If: guards, Then: []dcs.Op{{Key: "/count", Value: []byte(strconv.Itoa(n + 1))}}})
	if err == nil {
		env.Record(n + 1)
	}
}

// alwaysIncreases checks that no number is counted twice.
func alwaysIncreases(r *Run) error {
	for n := 1; n < len(r.Effects); n++ {
		before, _ := r.Effects[n-1].Value.(int)
		if now, _ := r.Effects[n].Value.(int); now <= before {
			return fmt.Errorf("%s after %s", r.Effects[n], r.Effects[n-1])
		}
	}
	return nil
}

// withDefaults returns s with its defaults filled in.
func withDefaults(t *testing.T, s Simulation) *Simulation {
	t.Helper()
	all, err := s.defaults()
	require.NoError(t, err)
	return all
}

func TestSeedsAreDeterministic(t *testing.T) {
	s := withDefaults(t, Simulation{Program: counter, Always: alwaysIncreases, Trouble: append(Usual(), Expire, Step, Drift)})
	for seed := range prove.Size[uint64](5, 15) {
		require.NoError(t, s.brokenRule(t, s.run(t, s.plan(seed), nil), true))
	}
}

func TestNondeterminismIsReported(t *testing.T) {
	ask := func(env *Env, key string) { _, _ = env.Store.Get(context.Background(), key) }
	for name, tc := range map[string]struct {
		program func(context.Context, *Env) error
		want    []string
	}{
		"package time": {func(ctx context.Context, env *Env) error {
			for ctx.Err() == nil {
				time.Sleep(time.Second)
				ask(env, "/a")
			}
			return nil
		}, []string{"waits using package time", "dcs get /a, called by", ".TestNondeterminismIsReported."}},
		"map iteration order": {func(ctx context.Context, env *Env) error {
			for ctx.Err() == nil {
				for key := range map[string]bool{"/a": true, "/b": true, "/c": true} {
					ask(env, key)
				}
				env.Clock.Sleep(time.Second)
			}
			return nil
		}, []string{"does not run deterministically", "Then one continues with"}},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := withDefaults(t, Simulation{Program: tc.program, Always: func(*Run) error { return nil }}).check(t)
			for _, text := range tc.want {
				require.ErrorContains(t, err, text)
			}
		})
	}
}

// TestMessages verifies that a message that was handled is never reported to its sender as
// definitely not delivered.
func TestMessages(t *testing.T) {
	type sent struct {
		N   int
		How string
	}
	seen := map[string]int{}
	Check(t, Simulation{
		Seeds: 30, Trouble: []Trouble{Kill, Pause, Isolate, Cut, Crash, Loss}, Every: 5 * time.Second,
		Program: func(ctx context.Context, env *Env) error {
			if env.Node != "a" {
				env.Receive(func(_ context.Context, from string, request []byte) ([]byte, error) {
					n, err := strconv.Atoi(string(request))
					if n%10 == 0 || err != nil {
						return nil, fmt.Errorf("%s asks for %q", from, request)
					}
					env.Record(sent{n, "done"})
					return append([]byte("done "), request...), nil
				})
				<-ctx.Done()
				return nil
			}
			for n := 1000 * env.Starts; ctx.Err() == nil; n++ {
				asked, cancel := env.Clock.WithTimeout(ctx, time.Second)
				answer, err := env.Send(asked, []string{"b", "c"}[n%2], []byte(strconv.Itoa(n)))
				cancel()
				fromHandler := err != nil && !errors.Is(err, dcs.ErrAmbiguous) && !errors.Is(err, dcs.ErrUnavailable)
				switch {
				case err == nil && string(answer) == "done "+strconv.Itoa(n):
					env.Record(sent{n, "heard"})
				case fromHandler && n%10 == 0:
					env.Record(sent{n, "refused by the handler"})
				case errors.Is(err, dcs.ErrAmbiguous):
					env.Record(sent{n, "unknown"})
				case errors.Is(err, dcs.ErrUnavailable):
					env.Record(sent{n, "not delivered"})
				default:
					env.Record(sent{n, fmt.Sprintf("wrong: %q %v", answer, err)})
				}
				env.Clock.Sleep(200 * time.Millisecond)
			}
			return nil
		},
		Always: func(r *Run) error {
			done, not := map[int]bool{}, map[int]bool{}
			for _, e := range r.Effects {
				s, _ := e.Value.(sent)
				done[s.N] = done[s.N] || s.How == "done"
				not[s.N] = not[s.N] || s.How == "not delivered"
				if done[s.N] && not[s.N] || s.How == "heard" && !done[s.N] || strings.HasPrefix(s.How, "wrong") {
					return fmt.Errorf("message %d: %s", s.N, s.How)
				}
			}
			if n := len(r.Effects); n > 0 {
				last, _ := r.Effects[n-1].Value.(sent)
				seen[last.How]++
			}
			return nil
		},
	})
	for _, how := range []string{"done", "heard", "refused by the handler", "unknown", "not delivered"} {
		require.Positive(t, seen[how], how)
	}
}

func TestInconclusiveRunsAreCounted(t *testing.T) {
	program := func(ctx context.Context, env *Env) error {
		env.Record("started")
		<-ctx.Done()
		return nil
	}
	reasons := func(r *Run) error {
		if len(r.Effects) > 5 {
			return fmt.Errorf("%w: too many effects", ErrInconclusive)
		}
		return nil
	}
	sum, err := withDefaults(t, Simulation{Program: program, Always: reasons, Seeds: 40}).check(t)
	require.NoError(t, err)
	require.Positive(t, sum.judged)
	require.Less(t, sum.judged, 40)
	require.Contains(t, sum.String(), strconv.Itoa(40-sum.judged)+" not judged: inconclusive: too many effects")

	never := func(*Run) error { return fmt.Errorf("%w: cannot decide", ErrInconclusive) }
	for _, s := range []Simulation{{Program: program, Always: never}, {Program: program, Eventually: never}} {
		s.Seeds = 3
		_, err = withDefaults(t, s).check(t)
		require.ErrorContains(t, err, "all runs were inconclusive")
		require.ErrorContains(t, err, "3 not judged: inconclusive: cannot decide")
	}
	idle := func(ctx context.Context, _ *Env) error { <-ctx.Done(); return nil }
	_, err = withDefaults(t, Simulation{Program: idle, Always: func(*Run) error { return nil }, Seeds: 2}).check(t)
	require.ErrorContains(t, err, "recorded no effect and wrote nothing")
}

// TestStartsAndDisks verifies that a failed program is restarted and finds its saved data, unless
// the disk was lost.
func TestStartsAndDisks(t *testing.T) {
	type start struct {
		Starts int
		Found  string
	}
	s := Simulation{Always: func(*Run) error { return nil }, Program: func(ctx context.Context, env *Env) error {
		env.Record(start{env.Starts, string(env.Load())})
		if err := env.Save([]byte(strconv.Itoa(env.Starts))); err != nil || env.Starts == 0 {
			return errors.New("the first start fails")
		}
		<-ctx.Done()
		return nil
	}}
	plan, err := ParsePlan("nodes 1\nlength 1m\nat 10s crash a for 5s\nat 20s kill-agent a for 5s\nat 30s lose-disk a for 5s\nat 40s stop-agent a for 1s")
	require.NoError(t, err)
	var found []start
	for _, e := range withDefaults(t, s).run(t, plan, nil).effects {
		s, _ := e.Value.(start)
		found = append(found, s)
	}
	require.Equal(t, []start{{0, ""}, {1, "0"}, {2, "1"}, {3, "2"}, {4, ""}, {5, "4"}}, found)
}

// TestPausedProgramsDoNothing verifies that a paused program makes no progress, whether it sleeps
// or uses a ticker, and continues afterwards.
func TestPausedProgramsDoNothing(t *testing.T) {
	plan, err := ParsePlan("nodes 1\nlength 30s\nat 10.5s pause-agent a for 10s")
	require.NoError(t, err)
	for name, wait := range map[string]func(env *Env) func(){
		"sleep": func(env *Env) func() { return func() { env.Clock.Sleep(time.Second) } },
		"ticker": func(env *Env) func() {
			ticker := env.Clock.Ticker(time.Second)
			return func() { <-ticker.C }
		},
	} {
		t.Run(name, func(t *testing.T) {
			out := withDefaults(t, Simulation{Always: func(*Run) error { return nil }, Program: func(ctx context.Context, env *Env) error {
				for wait := wait(env); ctx.Err() == nil; wait() {
					env.Record("works")
				}
				return nil
			}}).run(t, plan, nil)
			before, after := 0, 0
			for _, e := range out.effects {
				require.False(t, 10500*time.Millisecond < e.At && e.At < 20500*time.Millisecond, "%s", e)
				if e.At < 11*time.Second {
					before++
				} else {
					after++
				}
			}
			require.GreaterOrEqual(t, before, 10)
			require.GreaterOrEqual(t, after, 9)
		})
	}
}

func TestPanicIsAFailure(t *testing.T) {
	f := Find(t, Simulation{Always: func(*Run) error { return nil }, Program: func(ctx context.Context, env *Env) error {
		if env.Starts == 1 {
			panic("not again")
		}
		<-ctx.Done()
		return nil
	}})
	require.NotNil(t, f)
	require.ErrorContains(t, f.Err, "panicked: not again")
	require.Len(t, f.Plan.incidents, 1)
}

// TestKeptPlans verifies that saved plans are run. Only the saved plan has five nodes.
func TestKeptPlans(t *testing.T) {
	seen := map[string]bool{}
	Check(t, Simulation{Program: counter, Seeds: 1, Always: func(r *Run) error {
		for _, node := range r.Nodes {
			seen[node] = true
		}
		return alwaysIncreases(r)
	}})
	require.Len(t, seen, 5)
}

// TestFailuresAreKept verifies that a failure's plan and full transcript are saved.
func TestFailuresAreKept(t *testing.T) {
	late := func(r *Run) error {
		if r.Now > 10*time.Second {
			return errors.New("it is late")
		}
		return nil
	}
	_, err := withDefaults(t, Simulation{Program: counter, Always: late}).check(t)
	require.ErrorContains(t, err, "it is late\nat 10.")
	require.ErrorContains(t, err, "Save these lines as testdata/sim/TestFailuresAreKept/NAME.plan")
	text, err := os.ReadFile(filepath.Join(t.ArtifactDir(), "seed-1.plan"))
	require.NoError(t, err)
	plan, err := ParsePlan(string(text))
	require.NoError(t, err)
	require.Empty(t, plan.incidents)
	require.EqualError(t, Replay(t, Simulation{Program: counter, Always: late}, plan).Err, "it is late")
	transcript, err := os.ReadFile(filepath.Join(t.ArtifactDir(), "seed-1.transcript"))
	require.NoError(t, err)
	require.Contains(t, string(transcript), "!!! it is late")
}

func TestPlans(t *testing.T) {
	s := withDefaults(t, Simulation{Program: counter, Always: alwaysIncreases, Trouble: append(Usual(), Expire, Step, Drift), Nodes: 5})
	kinds := map[string]int{}
	for seed := range uint64(300) {
		p := s.plan(seed)
		read, err := ParsePlan(p.String())
		require.NoError(t, err)
		require.Equal(t, p, read)
		for _, i := range p.incidents {
			kinds[i.Verb]++
		}
	}
	for _, kind := range s.Trouble {
		require.True(t, kind == Loss || kinds[string(kind)] > 20, "%s", kind)
	}

	doc, err := os.ReadFile("doc.go")
	require.NoError(t, err)
	_, text, _ := strings.Cut(string(doc), "written by hand:\n//\n")
	text, _, _ = strings.Cut(text, "\n//\n// The word active")
	shown, err := ParsePlan(strings.ReplaceAll(text, "//", ""))
	require.NoError(t, err)
	require.Len(t, shown.incidents, 3)

	for line, want := range map[string]string{
		"at 3s crash d":                             `"at 3s crash d": unknown node "d", expected one of a, b, c`,
		"at 3s cut a etcd":                          `unknown node "etcd"`,
		"at 3s pause-agent self for 1s":             `unknown node "self"`,
		`on "after effect" d 1 kill-agent self`:     `unknown node "d"`,
		`on "after lunch" any 1 kill-agent self`:    `unknown trigger point "after lunch"`,
		"at 3s explode a":                           `unknown incident "explode"`,
		"at 3s kill-server a":                       `unknown incident "kill-server"`,
		"at 3s rate a fast":                         "the rate must be between 0.1 and 10",
		"at 3s slow a a bit":                        `not "bit"`,
		"timing ttl=10s":                            `plan line 4 "timing ttl=10s": unknown keyword "timing"`,
		"nodes 0":                                   "nodes (1 to 26) and length are required",
		"at 3s slow a much":                         "invalid duration",
		"at 3s crash":                               "unexpected end of line",
		"from soon on \"after effect\" any 1 crash": "expected a time",
	} {
		_, err := ParsePlan("seed 1\nnodes 3\nlength 1m\n" + line)
		require.ErrorContains(t, err, want, line)
	}
}

func TestInvalidSimulations(t *testing.T) {
	t.Parallel()
	holds := func(*Run) error { return nil }
	for want, s := range map[string]Simulation{
		"Program is required":     {Always: holds},
		"Eventually is required":  {Program: counter},
		"1 to 26 Nodes":           {Program: counter, Always: holds, Nodes: 27},
		"no negative":             {Program: counter, Always: holds, Every: -1},
		`unknown Trouble "flood"`: {Program: counter, Always: holds, Trouble: []Trouble{"flood"}},
	} {
		_, err := s.defaults()
		require.ErrorContains(t, err, want)
	}
}
