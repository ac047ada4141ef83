package dcstest_test

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/dcstest"
	"github.com/pghad/pghad/dcs/memory"
	"github.com/pghad/pghad/internal/test/lockertest"
)

// defect is a deliberate bug in a backend, and the cases that must detect it.
type defect struct {
	name string
	// plant adds the defect to a connection.
	plant func(c *cluster, client string, s dcs.Store) dcs.Store
	// lock, if set, is a defective lock implementation.
	lock func(ctx context.Context, c dcstest.Contender) error
	// killed, if set, corrupts the cluster when a server crashes.
	killed   func(c *cluster)
	realTime bool // the defect would make a synctest bubble panic
	found    []string
}

// cluster is a Memory with all capabilities and an optional defect.
type cluster struct {
	*dcstest.Memory
	defect *defect

	mu        sync.Mutex
	first     string       // name of the first client
	compacted dcs.Revision // revision of the last compaction, or zero
	shared    map[string]any
	offsets   map[string]time.Duration // wall clock offset of each client
}

func (c *cluster) SetDay(client string, ahead time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.offsets == nil {
		c.offsets = map[string]time.Duration{}
	}
	c.offsets[client] = ahead
}

func (c *cluster) clockOf(client string) clock.Clock {
	c.mu.Lock()
	defer c.mu.Unlock()
	return dcstest.Ahead(clock.New(), c.offsets[client])
}

func (c *cluster) Client(tb testing.TB, name string) (dcs.Store, clock.Clock) {
	s, _ := c.Memory.Client(tb, name)
	c.mu.Lock()
	c.first = cmp.Or(c.first, name)
	c.mu.Unlock()
	if c.defect != nil && c.defect.plant != nil {
		s = c.defect.plant(c, name, s)
	}
	return s, c.clockOf(name)
}

func (c *cluster) KillLeader(ctx context.Context) error {
	if c.defect != nil && c.defect.killed != nil {
		c.defect.killed(c)
	}
	return c.Memory.KillLeader(ctx)
}

// KillFollower makes the store unavailable to one client for a second.
func (c *cluster) KillFollower(ctx context.Context) error {
	if c.defect != nil && c.defect.killed != nil {
		c.defect.killed(c)
	}
	c.mu.Lock()
	link := c.Link(c.first)
	c.mu.Unlock()
	link.Refuse()
	clock.New().AfterFunc(time.Second, link.Heal)
	return nil
}

// Compact only records the revision, which some defects use.
func (c *cluster) Compact(ctx context.Context) error {
	rev, err := dcs.Put(ctx, c.Cluster.Client("compacter"), "/compacted", nil)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.compacted = rev
	return err
}

func (c *cluster) forgotten() dcs.Revision {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.compacted
}

// share returns a value that is shared by all connections to the cluster.
func share[T any](c *cluster, name string, initial func() T) T {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.shared[name] == nil {
		c.shared[name] = initial()
	}
	value, _ := c.shared[name].(T)
	return value
}

func harness(d *defect) dcstest.Harness[*cluster] {
	h := dcstest.Harness[*cluster]{
		New: func(t *testing.T) *cluster {
			t.Helper()
			return &cluster{
				Memory: dcstest.NewMemory(t, memory.Config{}),
				defect: d,
				shared: map[string]any{},
			}
		},
		Traits: dcstest.Traits{MaxTxnKeys: memoryMaxTxn, Linger: time.Second},
		Leaf:   dcstest.Bubble,
		Lock:   lockertest.Contend,
	}
	if d != nil && d.lock != nil {
		h.Lock = d.lock
	}
	if d != nil && d.realTime {
		h.Leaf = nil
		h = h.Impatient()
	}
	return h
}

func TestSuitePassesWithoutDefect(t *testing.T) {
	t.Parallel()
	dcstest.Run(t, harness(nil))
}

func TestEveryCaseExplainsItsFailure(t *testing.T) {
	t.Parallel()
	explained := map[string]string{}
	for _, c := range dcstest.Cases() {
		require.Regexp(t, `^[a-z].*\.$`, c.Meaning, c.Name)
		require.Empty(t, explained[c.Meaning], "%s has the same explanation as %s", c.Name, explained[c.Meaning])
		explained[c.Meaning] = c.Name
	}
}

// inChild is the environment variable that marks the child process of TestPlantedDefects.
const inChild = "PGHAD_TEST_PLANTED_DEFECTS"

// TestPlantedDefects runs the suite against backends with one defect each, and verifies that the
// expected cases fail. It uses a child process, because those runs fail. Every case must detect at
// least one defect.
func TestPlantedDefects(t *testing.T) {
	t.Parallel()
	if os.Getenv(inChild) != "" {
		for _, d := range defects() {
			t.Run(d.name, func(t *testing.T) {
				t.Parallel()
				dcstest.Run(t, harness(&d).Only(d.found...))
			})
		}
		return
	}
	cmd := exec.Command(os.Args[0], "-test.run=^TestPlantedDefects$", "-test.v", "-test.timeout=5m")
	cmd.Env = append(os.Environ(), inChild+"=1")
	output, err := cmd.CombinedOutput()
	var exit *exec.ExitError
	require.ErrorAs(t, err, &exit, "the suite detected no defect")

	failed := map[string]bool{}
	lines := bufio.NewScanner(bytes.NewReader(output))
	lines.Buffer(nil, len(output)+1)
	for lines.Scan() {
		if _, test, ok := strings.Cut(lines.Text(), "--- FAIL: TestPlantedDefects/"); ok {
			name, _, _ := strings.Cut(test, " ")
			failed[name] = true
		}
	}
	meanings := map[string]string{}
	for _, c := range dcstest.Cases() {
		meanings[c.Name] = c.Meaning
	}
	finds := map[string]bool{}
	for _, d := range defects() {
		for _, name := range d.found {
			require.Contains(t, meanings, name, "unknown case")
			finds[name] = true
			if !failed[strings.ReplaceAll(d.name, " ", "_")+"/"+name] {
				t.Errorf("%s did not detect the defect %q", name, d.name)
			}
			if !bytes.Contains(output, []byte("consequence of this failure: "+meanings[name])) {
				t.Errorf("the failure of %s is not explained", name)
			}
		}
	}
	for name := range meanings {
		if !finds[name] {
			t.Errorf("%s: no defect exercises this case", name)
		}
	}
	if t.Failed() {
		t.Logf("suite output:\n%s", output)
	}
}
