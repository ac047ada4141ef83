// Package warm restores a server's speed after a promotion. Beforehand, each replica loads the blocks that
// the primary has in its shared buffers. Afterward, the new primary counts the dead rows again.
//
// Every node lists its buffers once a minute, or proportionally less often above 8 GB. A replica
// reads the primary's list from GET /buffers?page=N, starting at page 0. That endpoint returns
// status 412 on a replica, and while warming is off.
//
// All of this runs alongside the node, in sessions of its own. No election waits for it.
package warm

import (
	"context"
	"errors"
	"log/slog"
	"math/bits"
	"net/http"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/timectx"
)

const (
	interval     = time.Minute // the minimum between lists, and between passes
	pollInterval = time.Second
)

// Warmer keeps the buffers of one node warm. All exported fields are required.
type Warmer struct {
	Server client.Server
	Status func() ha.NodeStatus
	// Settings returns postgres.warm_replicas, and whether the node's tags limit warming to switchovers.
	Settings func() (on, onDemand bool)
	// Analyzes returns postgres.analyze_after_promotion.
	Analyzes func() bool
	Ask      func(ctx context.Context, peer ha.Peer, method, path string, body, into any) error
	Logger   *slog.Logger

	list    bufferList
	percent atomic.Int64
}

// Percent implements ha.NodeConfig.Warmth.
func (w *Warmer) Percent() *int {
	if on, _ := w.Settings(); !on {
		return nil
	}
	return new(int(w.percent.Load()))
}

// situation identifies the conditions of a pass, which ends when they change. It is zero if the node must
// not load anything.
type situation struct {
	primary    ha.Peer
	generation uint64 // of the local server, whose restart empties the buffers
	urgent     bool   // a switchover is waiting for this node
}

func (w *Warmer) situation() situation {
	on, onDemand := w.Settings()
	if !on {
		return situation{}
	}
	status := w.Status()
	if status.Records == nil || !status.Server.IsStandby() || !status.Server.GateOpen {
		return situation{}
	}
	now := status.Records
	term, err := now.InOffice() // It fails as soon as an election opens.
	phase := now.SwitchoverState.Value
	if err != nil || phase == record.SwitchoverStopping {
		return situation{}
	}
	urgent := phase == record.SwitchoverPreparing && now.Switchover.Value.Target.Node == status.Name
	if onDemand && !urgent {
		return situation{}
	}
	primary, _ := now.Member(term.Primary)
	return situation{
		primary:    ha.Peer{Name: term.Primary, APIURL: primary.APIURL},
		generation: status.Server.Generation,
		urgent:     urgent,
	}
}

// Run warms the local replica until ctx is canceled. On the primary, it removes what warming no longer
// needs.
func (w *Warmer) Run(ctx context.Context) {
	var (
		last    situation
		due     time.Time
		backoff time.Duration
	)
	for timectx.Pause(ctx, pollInterval) == nil {
		w.cleanUpIfDue(ctx)
		now := w.situation()
		if now.generation != last.generation {
			w.percent.Store(0)
		}
		changed := now != last
		last = now
		if now == (situation{}) || !changed && time.Now().Before(due) {
			continue
		}
		started := time.Now()
		blocks, err := w.pass(ctx, now)
		due = started.Add(intervalFor(blocks))
		if err == nil || w.situation() != now {
			backoff = 0
			continue
		}
		// At first, the replica may not have replayed the creation of the functions.
		logged := backoff == interval
		backoff = min(2*backoff+pollInterval, interval)
		if backoff == interval && !logged {
			w.Logger.WarnContext(ctx, "could not warm the shared buffers", "error", err)
		}
		due = time.Now().Add(backoff)
	}
}

// pass loads the blocks that the primary has and this server lacks. It returns the number of the
// primary's blocks that fit into this server's buffers.
func (w *Warmer) pass(ctx context.Context, now situation) (blocks int, _ error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		for timectx.Pause(ctx, pollInterval/10) == nil {
			if w.situation() != now {
				cancel()
			}
		}
	}()
	missing, total, err := w.findMissing(ctx, now.primary)
	if err != nil {
		if ctx.Err() == nil {
			w.percent.Store(0) // The last figure is no longer evidence.
		}
		return 0, err
	}
	l := loader{Warmer: w, urgent: now.urgent, total: total, missing: count(missing)}
	l.note(0)
	names, err := databases(ctx, w.Server, missing)
	for oid, name := range names {
		chunks := slices.DeleteFunc(slices.Clone(missing), func(c chunk) bool { return c[databaseOID] != oid })
		err = errors.Join(err, l.load(ctx, name, chunks)) // The other databases can still be warmed.
	}
	return total, err
}

func (w *Warmer) findMissing(ctx context.Context, primary ha.Peer) (missing []chunk, total int, _ error) {
	ctx, cancel := context.WithTimeout(ctx, 5*interval)
	defer cancel()
	var wanted []chunk
	for page := 0; len(wanted) == page*pageChunks && len(wanted) < maxChunks; page++ {
		var more []chunk
		if err := w.Ask(ctx, primary, http.MethodGet, Path+"?page="+strconv.Itoa(page), nil, &more); err != nil {
			return nil, 0, err
		}
		wanted = append(wanted, more...)
	}
	own, errOwn := listBuffers(ctx, w.Server)
	rows, err := w.Server.Query(ctx, "", "SELECT setting FROM pg_settings WHERE name = 'shared_buffers'")
	if err := errors.Join(errOwn, err); err != nil {
		return nil, 0, err
	}
	capacity, err := strconv.Atoi(rows[0][0])
	missing, total = subtract(wanted, own, capacity)
	return missing, total, err
}

// subtract takes as many of the wanted blocks as fit into the buffers. It returns those that are missing,
// in the order of the files, and the number that it took.
func subtract(wanted, own []chunk, capacity int) (missing []chunk, total int) {
	present := map[[5]uint64]uint64{}
	for _, c := range own {
		present[c.position()] = c[blockMask]
	}
	for _, c := range wanted {
		if total+bits.OnesCount64(c[blockMask]) > capacity {
			break
		}
		total += bits.OnesCount64(c[blockMask])
		c[blockMask] &^= present[c.position()]
		if c[blockMask] != 0 {
			missing = append(missing, c)
		}
	}
	slices.SortFunc(missing, func(a, b chunk) int { return slices.Compare(a[:], b[:]) })
	return missing, total
}

func count(chunks []chunk) (blocks int) {
	for _, c := range chunks {
		blocks += bits.OnesCount64(c[blockMask])
	}
	return blocks
}
