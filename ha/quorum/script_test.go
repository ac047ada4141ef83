package quorum

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/script"
	"github.com/pghad/pghad/pg"
)

// story simulates a primary with standbys. See testdata.
type story struct {
	view    View
	defined map[string]string // the setting that each frozen walsender still uses
}

// TestScripts runs testdata/*.txt. The command "run" is followed by indented lines with the steps
// that Next returns until it is idle.
func TestScripts(t *testing.T) {
	t.Parallel()
	script.Stories(t, "testdata/*.txt", func(t *testing.T) func([]string) string {
		t.Helper()
		s := &story{view: View{MaxLag: 0x1000, Relaxed: true}, defined: map[string]string{}}
		return func(words []string) string {
			if words[0] == "run" {
				return strings.Join(s.run(), "\n")
			}
			require.NoError(t, s.execute(words[0], words[1:], strings.Join(words[1:], " ")), words)
			return ""
		}
	})
}

// execute runs one command.
func (s *story) execute(verb string, args []string, rest string) error {
	v := &s.view
	switch verb {
	case "record": // mode k primary members...
		k, err := strconv.Atoi(args[1])
		if err != nil {
			return err
		}
		all := testMembers(args[2:]...)
		v.Recorded = Config{Mode: Mode(args[0]), K: k, Primary: all[0], Members: all[1:]}
		v.Sync.Setting = v.Recorded.Setting()
		v.Sync.Flush = 0x5000
	case "setting":
		setting, err := pg.ParseSyncSetting(rest)
		if err != nil {
			return err
		}
		v.Sync.Setting = setting
	case "streams", "catches-up", "connects": // names
		state := map[string]string{"streams": "streaming", "connects": "streaming", "catches-up": "catchup"}[verb]
		for _, name := range args {
			w := pg.Walsender{PID: 100 + len(v.Sync.Senders), Name: name, State: state, Flush: v.Sync.Flush}
			if verb == "connects" {
				w.Flush = 0
			}
			v.Sync.Senders = append(v.Sync.Senders, w)
		}
	case "behind": // name
		s.each(args[0], func(w *pg.Walsender) { w.Flush = 0x10 })
		s.defined[args[0]+" behind"] = ""
	case "catches": // up: name
		delete(s.defined, args[0]+" behind")
	case "holds": // names of lock holders; "!" marks nosync
		for _, name := range args {
			m := testMembers(strings.TrimSuffix(name, "!"))[0]
			v.Candidates = append(v.Candidates, Candidate{Member: m, NoSync: strings.HasSuffix(name, "!")})
		}
	case "prefers": // name priority
		priority, err := strconv.Atoi(args[1])
		for i := range v.Candidates {
			if v.Candidates[i].Member.String() == args[0] {
				v.Candidates[i].Priority = priority
			}
		}
		return err
	case "gone", "away": // "away" is shorter than the removal delay
		for _, name := range args {
			if verb == "gone" {
				v.Lost = append(v.Lost, testMembers(name)...)
			}
			v.Sync.Senders = slices.DeleteFunc(v.Sync.Senders, func(w pg.Walsender) bool { return w.Name == name })
			v.Candidates = slices.DeleteFunc(v.Candidates, func(c Candidate) bool { return c.Member.String() == name })
		}
	case "back":
		v.Lost = nil
		return s.execute("holds", args, "")
	case "silent":
		v.Silent = testMembers(args...)
	case "frozen": // the walsender does not reload the setting
		s.defined[args[0]] = v.Sync.Setting.String()
	case "thawed":
		delete(s.defined, args[0])
	case "strict":
		v.Relaxed = false
	case "relaxed":
		v.Relaxed = true
	case "awaits":
		v.Recorded.AwaitReplica = true
	case "inherited":
		v.Recorded.Inherited = rest
		return s.execute("setting", args, rest)
	case "inherited-lost":
		v.InheritedLost = true
	case "wanted":
		v.Mode = Mode(args[0])
	case "hold":
		v.HoldWidening = rest
	case "crash":
		v.Progress = Progress{}
	default:
		return fmt.Errorf("unknown command %q", verb)
	}
	return nil
}

func (s *story) each(name string, change func(*pg.Walsender)) {
	for i := range s.view.Sync.Senders {
		if s.view.Sync.Senders[i].Name == name {
			change(&s.view.Sync.Senders[i])
		}
	}
}

// advance lets the walsenders reload the setting and the standbys flush.
func (s *story) advance() {
	v := &s.view
	v.Sync.Flush += 0x100
	for i := range v.Sync.Senders {
		w := &v.Sync.Senders[i]
		if _, behind := s.defined[w.Name+" behind"]; !behind && w.Flush != 0 {
			w.Flush = v.Sync.Flush
		}
		setting := v.Sync.Setting
		if own, frozen := s.defined[w.Name]; frozen {
			setting, _ = pg.ParseSyncSetting(own) // always valid, because it was formatted from a SyncSetting
		}
		if w.Priority = priority(setting, w.Name); w.Flush == 0 {
			w.Priority = 0
		}
	}
}

func (s *story) run() []string {
	var steps []string
	for len(steps) < 40 {
		s.advance()
		step := Next(s.view)
		steps = append(steps, step.String())
		progress := s.view.After(step)
		switch step.Kind {
		case WriteRecord:
			s.view.Recorded = step.Record
		case WriteSetting:
			s.view.Sync.Setting = step.Setting
		case ReadBarrier:
			s.advance()
			progress = s.view.Progress.Read(s.view.Sync)
		case Checkpoint:
		default:
			return steps
		}
		s.view.Progress = progress
	}
	return append(steps, "does not end")
}
