package soak

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/testbed"
)

const mib = 1 << 20

// resource is something that must stop growing after a warm-up.
type resource struct {
	name  string
	bytes bool
	// noise is the growth that is always allowed, in addition to a quarter of the earlier value.
	noise int64
	// warmUp is the minimum warm-up. It is never shorter than the first third of the run.
	warmUp time.Duration
}

// The store keeps old revisions for up to two hours, and up to five WAL files of 64 MB.
const (
	storeMemoryWarmUp = 2 * time.Hour
	storeDiskWarmUp   = 4 * 24 * time.Hour
)

func memoryOf(process string) resource {
	r := resource{name: "the memory of the " + process, bytes: true, noise: 2 * mib}
	if process == "store member" {
		r.warmUp = storeMemoryWarmUp
	}
	return r
}

func descriptorsOf(process string) resource {
	return resource{name: "the descriptors of the " + process, noise: 2}
}

// directories maps the survivor's directories to their resources.
var directories = map[string]resource{
	"state":       {name: "the state directory", bytes: true, noise: mib},
	"data/pg_wal": {name: "pg_wal", bytes: true, noise: 48 * mib},
	"etcd":        {name: "the store's directory", bytes: true, noise: 16 * mib, warmUp: storeDiskWarmUp},
}

type sample struct {
	at    time.Duration
	value int64
}

type measurements map[resource][]sample

// sample measures the proxy, and the processes and directories of the survivor.
func (m measurements) sample(dir string, at time.Duration) error {
	node := filepath.Join(dir, survivor)
	processes := map[string]testbed.Footprint{}
	onNode := testbed.Machine{Dir: node, Data: filepath.Join(node, "data")}.Footprints()
	onClient := testbed.Machine{Dir: filepath.Join(dir, "proxy")}.Footprints()
	for _, p := range slices.Concat(onNode, onClient) {
		processes[kindOf(p.Arguments)] = p
	}
	for _, kind := range []string{"agent", "store member", "guard", "proxy"} {
		p, found := processes[kind]
		if !found {
			return fmt.Errorf("the %s is not running: %v", kind, processes)
		}
		m[memoryOf(kind)] = append(m[memoryOf(kind)], sample{at, p.Memory})
		m[descriptorsOf(kind)] = append(m[descriptorsOf(kind)], sample{at, int64(p.Descriptors)})
	}
	for name, r := range directories {
		size, err := sizeOf(filepath.Join(node, name))
		if err != nil {
			return err
		}
		m[r] = append(m[r], sample{at, size})
	}
	return nil
}

// kinds maps the beginning of a command line to the kind of the process.
var kinds = map[string]string{
	"pghad run ":                 "agent",
	"pghad pghad-helper member ": "store member",
	"pghad-guard serve ":         "guard",
	"pghad proxy ":               "proxy",
}

// kindOf identifies a process by its program and subcommand. Any program that merely names a node's
// files, such as du, also counts as one of the node's processes, and must not be measured instead.
func kindOf(arguments []string) string {
	if len(arguments) == 0 {
		return "other"
	}
	command := filepath.Base(arguments[0]) + " " + strings.Join(arguments[1:], " ")
	for prefix, kind := range kinds {
		if strings.HasPrefix(command, prefix) {
			return kind
		}
	}
	return "other"
}

func sizeOf(dir string) (size int64, err error) {
	err = filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		var info fs.FileInfo
		if err == nil {
			info, err = entry.Info()
		}
		if err == nil && info.Mode().IsRegular() {
			size += info.Size()
		}
		if errors.Is(err, fs.ErrNotExist) && path != dir {
			return nil // The file was temporary.
		}
		return err
	})
	return size, err
}

// periods is the number of equal parts into which a run is divided.
const periods = 6

// trend summarizes a resource by its median in each period. A garbage collection or a checkpoint
// moves single samples, but a leak moves the medians.
type trend struct {
	resource

	medians [periods]int64
	// baseline is the first period after the warm-up. The run is too short for a verdict if that is
	// not before the last period.
	baseline int
}

func (m measurements) trends() (trends []trend) {
	byName := func(a, b resource) int { return strings.Compare(a.name, b.name) }
	for _, r := range slices.SortedFunc(maps.Keys(m), byName) {
		trends = append(trends, trendOf(r, m[r]))
	}
	return trends
}

func trendOf(r resource, samples []sample) trend {
	length := samples[len(samples)-1].at/periods + 1
	t := trend{resource: r, baseline: max(periods/3, int((r.warmUp+length-1)/length))}
	var values [periods][]int64
	for _, s := range samples {
		values[s.at/length] = append(values[s.at/length], s.value)
	}
	for i, v := range values {
		if len(v) > 0 {
			slices.Sort(v)
			t.medians[i] = v[len(v)/2]
		} else if i > 0 { // An event has filled the whole period.
			t.medians[i] = t.medians[i-1]
		}
	}
	return t
}

func (t trend) isJudged() bool { return t.baseline < periods-1 }

func (t trend) allowance() int64 { return t.noise + t.medians[t.baseline]/4 }

func (t trend) isLeak() bool {
	return t.isJudged() && t.medians[periods-1]-t.medians[t.baseline] > t.allowance()
}

func (t trend) format(value int64) string {
	if t.bytes {
		return fmt.Sprintf("%.1f MiB", float64(value)/mib)
	}
	return fmt.Sprint(value)
}

func (t trend) String() string {
	var medians []string
	for _, median := range t.medians {
		medians = append(medians, t.format(median))
	}
	text := t.name + ": " + strings.Join(medians, ", ")
	if !t.isJudged() {
		text += fmt.Sprintf(" (NOT JUDGED: its warm-up takes %s)", t.warmUp)
	}
	return text
}

func TestTrends(t *testing.T) {
	t.Parallel()
	over := func(length time.Duration, r resource, value func(minute int64) int64) trend {
		var samples []sample
		for at := time.Duration(0); at <= length; at += length / 600 {
			samples = append(samples, sample{at, value(int64(at / time.Minute))})
		}
		return trendOf(r, samples)
	}
	twoPerMinute := func(minute int64) int64 { return 20 + 2*minute }
	require.True(t, over(10*time.Minute, descriptorsOf("agent"), twoPerMinute).isLeak())

	levelsOff := func(minute int64) int64 { return min(minute+1, 4) * 10 * mib }
	require.False(t, over(10*time.Minute, memoryOf("agent"), levelsOff).isLeak())

	steady := func(minute int64) int64 { return minute * mib }
	require.False(t, over(2*time.Hour, memoryOf("store member"), steady).isJudged())
	require.True(t, over(6*time.Hour, memoryOf("store member"), steady).isLeak())
}

func TestKinds(t *testing.T) {
	t.Parallel()
	for command, want := range map[string]string{
		"/tmp/bin/pghad run -c /tmp/c/pghad.yaml":                 "agent",
		"/tmp/bin/pghad pghad-helper member -c /tmp/c/pghad.yaml": "store member",
		"pghad-guard serve --socket /tmp/c/state/guard/socket":    "guard",
		"/tmp/bin/pghad proxy --listen localhost:6433":            "proxy",
		"du -s /tmp/c/etcd/member":                                "other",
		"ls /tmp/c/state/guard":                                   "other",
		"":                                                        "other",
	} {
		require.Equal(t, want, kindOf(strings.Fields(command)), command)
	}
}
