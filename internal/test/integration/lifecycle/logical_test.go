package lifecycle_test

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/test/mutant"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

var (
	majorFlag       = flag.Int("major", lastMajor, "PostgreSQL version of the logical replication tests")
	faultsFlag      = flag.Int("faults", 30, "number of faults in TestSubscriber")
	switchoversFlag = flag.Int("switchovers", 6, "number of switchovers in each series of TestSubscriberCost")
	seedFlag        = flag.Uint64("seed", 1, "seed of TestSubscriber")
)

// TestSubscriber verifies that a subscriber has exactly the primary's rows after each of a series of
// random faults under writes, and while the agent is stopped in maintenance mode. It ends with a
// switchover that abandons the slot.
func TestSubscriber(t *testing.T) {
	prove.Only(t, "logical")
	if testbed.Delegate(t) {
		return
	}
	p := newPublisher(t, newImage(t, ""))
	p.subscribe("ledger", "failover = true")
	faults := []struct {
		name string
		run  func()
	}{
		{"failover", p.crashPrimary},
		{"partition", p.partitionPrimary},
		{"switchover", p.switchOver},
		{"re-clone", func() { p.pghad(p.pick(), "reinit --yes "+p.pick(p.primary()).name) }},
	}
	for i := range *faultsFlag {
		p.awaitSlots()
		fault := faults[i%len(faults)] // the first round covers every kind
		if i >= len(faults) {
			fault = faults[p.random.IntN(len(faults))]
		}
		p.notef("FAULT %s", fault.name)
		fault.run()
		p.check(p.compare())
		t.Logf("%d: the subscriber is equal after a %s", i+1, fault.name)
	}

	p.awaitSlots()
	primary := p.primary()
	p.pghad(primary, "maintenance enable --wait")
	p.stop(primary)
	p.awaitWrite()
	p.check(p.compareWith(primary))
	p.start(primary)
	p.pghad(primary, "maintenance disable --wait")
	p.awaitSlots()
	p.verifyHealth(0)

	// Without its consumer, a slot cannot reach a new clone.
	p.onSubscriber("ALTER SUBSCRIPTION ledger DISABLE")
	p.until("the subscriber to disconnect", func() error {
		return p.expect(primary, "SELECT active FROM pg_replication_slots WHERE slot_name = 'ledger'", "f")
	})
	p.awaitWrite()
	target := p.pick(primary)
	p.pghad(primary, "reinit --yes "+target.name)
	p.awaitHealthy()
	_, err := p.try(primary, "pghad", "switchover", "--yes", "--to", target.name)
	require.ErrorContains(t, err, "--abandon-slots")
	require.Equal(t, primary, p.primary())
	p.pghad(primary, "switchover --yes --abandon-slots --to "+target.name)
	p.verifyLostSlot("ledger")
}

// verifyLostSlot verifies that the history reports the loss of a slot in the current term.
func (c *cluster) verifyLostSlot(name string) {
	c.t.Helper()
	var history clusterview.History
	c.check(json.Unmarshal([]byte(c.pghad(c.primary(), "history --output json")), &history))
	require.Equal(c.t, []string{name}, history.Terms[len(history.Terms)-1].LostSlots)
}

// TestSubscriberDetectsPhantoms verifies that the partitions of TestSubscriber expose a pghad that
// confirms the primary's own position.
func TestSubscriberDetectsPhantoms(t *testing.T) {
	prove.Only(t, "logical")
	if testbed.Delegate(t) {
		return
	}
	defect, err := mutant.Read(repository + "/ha/hatest/testdata/mutants/own-position-confirmed.patch")
	require.NoError(t, err)
	overlay, err := defect.Overlay(t.TempDir(), repository)
	require.NoError(t, err)
	t.Setenv("GOFLAGS", os.Getenv("GOFLAGS")+" -overlay="+overlay)
	p := newPublisher(t, newImage(t, ""))
	p.subscribe("ledger", "failover = true")
	for attempt := 0; attempt < 5 && err == nil; attempt++ {
		p.awaitSlots()
		p.partitionPrimary()
		err = p.compare()
	}
	require.ErrorIs(t, err, errDiffers)
	t.Log(err)
}

// publisher is a cluster that publishes tables to a standalone server on another host.
type publisher struct {
	*cluster
	subscriber *node
}

func newPublisher(t *testing.T, i *image) *publisher {
	t.Helper()
	p := &publisher{cluster: newCluster(t, newContainers(t, i, 0), *seedFlag)}
	p.major, p.oldest, p.newest = *majorFlag, *majorFlag, *majorFlag
	p.createNodes()
	p.pghad(p.pick(), "edit-config --yes --wait --set postgres.parameters.wal_level=logical")
	p.pghad(p.pick(), "restart --pending --yes")
	p.awaitHealthy()
	p.sql(p.primary(), "CREATE TABLE ledger (id int PRIMARY KEY); ALTER TABLE ledger OWNER TO orders; CREATE ROLE cdc LOGIN REPLICATION PASSWORD 'cdc'")
	p.startClient()

	p.subscriber = p.newHost("subscriber", "")
	authority, err := os.ReadFile(p.authority.path("/etc/pghad/ca.crt"))
	p.check(errors.Join(err, os.MkdirAll(p.subscriber.path("/etc/pghad"), 0o755), os.WriteFile(p.subscriber.path("/etc/pghad/ca.crt"), authority, 0o644)))
	bin := fmt.Sprintf("/usr/lib/postgresql/%d/bin/", p.major)
	p.must(p.subscriber, asPostgres(bin+"initdb --no-sync /var/lib/postgresql/subscriber")...)
	p.must(p.subscriber, strings.Fields("systemd-run --uid=postgres "+bin+"postgres -D /var/lib/postgresql/subscriber -k /tmp -p 5433 -c wal_retrieve_retry_interval=500ms")...)
	p.until("the subscriber to start", func() error { _, err := p.trySubscriber("SELECT 1"); return err })
	p.onSubscriber("CREATE TABLE ledger (id int PRIMARY KEY)")
	return p
}

func (p *publisher) trySubscriber(statement string) (string, error) {
	text, _, err := p.output(p.subscriber, append(asPostgres("psql -h /tmp -p 5433 -XAtc"), statement)...)
	return text, err
}

func (p *publisher) onSubscriber(statement string) string {
	p.t.Helper()
	text, err := p.trySubscriber(statement)
	p.check(err)
	return text
}

// subscribe follows docs/logical.md. The publication, the subscription and the slot get the name of
// the table.
func (p *publisher) subscribe(table, options string) {
	p.sql(p.primary(), fmt.Sprintf("GRANT SELECT ON %s TO cdc; CREATE PUBLICATION %[1]s FOR TABLE %[1]s", table))
	dsn := p.pghad(p.authority, "dsn --driver subscription")
	p.onSubscriber(fmt.Sprintf("CREATE SUBSCRIPTION %s CONNECTION '%s dbname=orders user=cdc password=cdc' PUBLICATION %[1]s WITH (%[3]s)", table, dsn, options))
	p.until("the initial copy", func() error {
		if p.onSubscriber("SELECT count(*) FROM pg_subscription_rel WHERE srsubstate <> 'r'") != "0" {
			return errors.New("a table is not ready")
		}
		return nil
	})
}

// awaitSlots waits until the cluster is complete and `pghad list` reports that every slot would
// survive a failover.
func (c *cluster) awaitSlots() {
	c.t.Helper()
	c.awaitHealthy()
	c.until("the logical slots to be synchronized", c.slotsSurvive)
}

func (c *cluster) slotsSurvive() error {
	view, err := c.list(c.nodes[0])
	if err == nil && len(view.LogicalSlots) == 0 {
		return errors.New("there is no slot")
	}
	for _, slot := range view.LogicalSlots {
		if !slot.Survives {
			err = errors.Join(err, fmt.Errorf("%s: %s", slot.Name, slot.Why))
		}
	}
	return err
}

// awaitFailover waits until a node other than the given one is the primary.
func (p *publisher) awaitFailover(old *node) {
	p.until("a failover", func() error {
		view, err := p.list(p.others(old)[0])
		if err == nil && (view.Leader == "" || view.Leader == old.name) {
			return errors.New(view.Verdict.Text)
		}
		return err
	})
}

// crashPrimary disconnects the primary's host and kills its processes, and boots it again after the
// failover.
func (p *publisher) crashPrimary() {
	old := p.primary()
	m, _ := old.machine.(*container)
	p.saveLog(old)
	p.check(shell(p.t.Context(), `ip link set "$1" nomaster; echo 1 >"$2/cgroup.kill"`, m.name, m.cgroup()))
	_ = m.awaitShutdown(p.t.Context()) // it was killed
	p.awaitFailover(old)
	p.check(shell(p.t.Context(), `ip link set "$1" master "$2"`, m.name, m.site.bridge))
	p.check(m.boot(p.t.Context()))
}

// partitionPrimary cuts the primary off from the other nodes until the failover. The application and
// the subscriber can still reach it.
func (p *publisher) partitionPrimary() {
	old := p.primary()
	m, _ := old.machine.(*container)
	route := func(ctx context.Context, verb string) {
		for _, other := range p.others(old) {
			p.check(shell(ctx, `ip -n "$1" route "$2" blackhole "$3"`, m.name, verb, other.address))
		}
	}
	p.awaitWrite()
	route(p.t.Context(), "add")
	p.awaitFailover(old)
	route(p.t.Context(), "delete")
}

var errDiffers = errors.New("the subscriber differs from the primary")

// compare waits until the application writes again, and compares the subscriber with the primary.
func (p *publisher) compare() error {
	p.awaitHealthy()
	p.awaitWrite()
	return p.compareWith(p.primary())
}

// compareWith pauses the application, waits until the subscriber has the primary's last row, and then
// compares all rows.
func (p *publisher) compareWith(primary *node) (err error) {
	const query = "SELECT coalesce(string_agg(id::text, ' ' ORDER BY id), '0') FROM ledger"
	p.client.paused(func() {
		p.client.last++
		p.client.rows[p.client.last] = true
		// The filler takes the WAL past any position that a former primary could have sent.
		p.sql(primary, "SELECT pg_logical_emit_message(true, 'filler', repeat('x', 100000))")
		p.sql(primary, fmt.Sprintf("INSERT INTO ledger VALUES (%d)", p.client.last))
		var has []string
		p.until("the subscriber to catch up", func() error {
			if has = strings.Fields(p.onSubscriber(query)); has[len(has)-1] != fmt.Sprint(p.client.last) {
				return fmt.Errorf("its last row is %s instead of %d", has[len(has)-1], p.client.last)
			}
			return nil
		})
		if want := strings.Fields(p.sql(primary, query)); !slices.Equal(has, want) {
			err = fmt.Errorf("%w: it has the phantoms %v, and has skipped %v", errDiffers, without(has, want), without(want, has))
		}
	})
	return err
}

func without(all, some []string) []string {
	return slices.DeleteFunc(slices.Clone(all), func(id string) bool { return slices.Contains(some, id) })
}
