package replace

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// replicas returns the quorum members whose data could undo the upgrade. The WAL of a witness
// cannot.
func (u *upgrader) replicas() (names []string) {
	for _, m := range u.records.Quorum.Value.Members {
		if !m.IsWitness() {
			names = append(names, m.Node)
		}
	}
	return names
}

// chooseKeeper chooses the replica that retains its old data among those that have received all WAL.
// It also reports whether one of those that have replayed all WAL can then reuse its files.
func chooseKeeper(received, replayed []string, nodes map[string]Readiness) (keeper string, reused bool) {
	for _, keeper := range received {
		if slices.ContainsFunc(replayed, func(name string) bool {
			return nodes[name].Reuse == reuseReflink || nodes[name].Reuse == reuseLink && name != keeper
		}) {
			return keeper, true
		}
	}
	return cmp.Or(received...), false
}

const (
	// replicaTimeout is the time after the shutdown for the replicas to report that they have all WAL.
	replicaTimeout = 15 * time.Second
	// recheckTimeout is the time for the replicas to confirm that again at the last point of rollback.
	recheckTimeout = 5 * time.Second
	// positionTimeout limits one request to a replica. Clients are waiting.
	positionTimeout = 2 * time.Second
)

// walPosition is the WAL position of a replica, in the format of GET /patroni.
type walPosition struct {
	Received uint64 `json:"received_location"`
	Replayed uint64 `json:"replayed_location"`
}

// askPositions queries the agents of the replicas. The record of a node outlives the node, so it does
// not show that the node can still follow the upgrade. The error explains the positions that are zero.
func (u *upgrader) askPositions(ctx context.Context, names []string) ([]walPosition, error) {
	ctx, cancel := context.WithTimeout(ctx, positionTimeout)
	defer cancel()
	positions := make([]walPosition, len(names))
	errs := make([]error, len(names))
	var requests sync.WaitGroup
	for i, name := range names {
		requests.Go(func() {
			var status struct {
				Position walPosition `json:"xlog"`
			}
			info, _ := u.records.Member(name)
			if err := u.peers.Ask(ctx, ha.Peer{Name: name, APIURL: info.APIURL}, http.MethodGet, "/patroni", nil, &status); err != nil {
				errs[i] = fmt.Errorf("%s did not respond: %w", name, err)
				return
			}
			positions[i] = status.Position
		})
	}
	requests.Wait()
	return positions, errors.Join(errs...)
}

// readPositions reads the positions from the store. That suffices for an offline upgrade, in which
// clients wait for no replica, and a keeper that is down still has its data.
func (u *upgrader) readPositions(ctx context.Context, names []string) ([]walPosition, error) {
	now, err := awaitRecords(ctx, u.cfg, u.store)
	if err != nil {
		return nil, fmt.Errorf("could not read the records of cluster %s: %w", u.cfg.Cluster, err)
	}
	positions := make([]walPosition, len(names))
	for i, name := range names {
		state, _ := now.Member(name)
		positions[i] = walPosition{Received: max(uint64(state.Received), state.XlogLSN), Replayed: uint64(state.Replayed)}
	}
	return positions, nil
}

// selectKeeper runs after pg_upgrade, so that the replicas have had time to catch up.
func (u *upgrader) selectKeeper(ctx context.Context) (err error) {
	if len(u.replicas()) > 0 {
		u.work.Replacement.Keeper, err = u.awaitKeeper(ctx, u.replicas(), u.stoppedAt.Add(replicaTimeout))
	}
	return err
}

// recheckReplicas repeats the check of selectKeeper for the chosen keeper, just before the upgrade
// takes effect. From then on, --max-pause no longer limits the wait for a replica.
func (u *upgrader) recheckReplicas(ctx context.Context) error {
	keeper := u.work.Replacement.Keeper
	if keeper == "" {
		return nil
	}
	_, err := u.awaitKeeper(ctx, []string{keeper}, time.Now().Add(recheckTimeout))
	return err
}

// awaitKeeper waits until one of the candidates has all of the primary's WAL, because a rollback needs
// its data. If clients will wait for a replica of the new data, one must also be able to reuse its
// files, or they would wait for a whole clone.
func (u *upgrader) awaitKeeper(ctx context.Context, candidates []string, deadline time.Time) (string, error) {
	names := u.replicas()
	end := u.end.LSN
	query := u.readPositions
	if u.peers != nil {
		query = u.askPositions
	}
	for first := true; ; first = false {
		positions, unavailable := query(ctx, names)
		if positions == nil { // Otherwise, the replicas that have responded may suffice.
			return "", unavailable
		}
		var received, replayed []string
		for i, name := range names {
			if pg.LSN(max(positions[i].Received, positions[i].Replayed)) >= end && slices.Contains(candidates, name) {
				received = append(received, name)
			}
			if pg.LSN(positions[i].Replayed) >= end {
				replayed = append(replayed, name)
			}
		}
		keeper, reused := chooseKeeper(received, replayed, u.nodes)
		if reused || keeper != "" && !u.upgrade.NeedsReuse {
			return keeper, nil
		}
		if time.Now().After(deadline) {
			why := fmt.Sprintf("no replica that can reuse its files has confirmed the replay of the WAL up to %s", end)
			if keeper == "" {
				why = fmt.Sprintf("the WAL up to %s was not confirmed by %s, so the upgrade could not be undone", end, strings.Join(candidates, " or "))
			}
			if unavailable != nil {
				why += ": " + strings.ReplaceAll(unavailable.Error(), "\n", "; ")
			}
			return "", refused("upgrade", why)
		}
		if first {
			u.Say("waiting for the replicas to catch up")
		}
		if err := timectx.Pause(ctx, recordPollInterval); err != nil {
			return "", err
		}
	}
}
