package replace

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/embedded"
	"github.com/pghad/pghad/internal/app/replace/journal"
	"github.com/pghad/pghad/internal/app/statedir"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/operation"
	"github.com/pghad/pghad/internal/stored"
)

// Replacing holds the options of every command that replaces the data of a cluster.
type Replacing struct {
	By      string            // the operator, for the records
	Say     func(line string) // prints progress
	Confirm func(ctx context.Context, question string) error
	Logger  *slog.Logger
	// AllowSingleCopy lets the primary serve before a replica has the new data.
	AllowSingleCopy bool
	// Hangup, if not nil, is closed when the operator's terminal is lost. That cancels a command
	// only while clients can still write.
	Hangup <-chan struct{}
	// Locate returns the node's configuration with the cluster-wide settings, and its host.
	Locate func(context.Context, *config.Config, dcs.Store) (*config.Config, Host, error)
}

// replacer is the state of a command that replaces the data of the local node.
type replacer struct {
	Replacing
	cfg   *config.Config // includes the cluster-wide settings
	host  Host
	store dcs.Store
	node  *journal.Node
}

// openReplacer locks the local node until close is called.
func openReplacer(ctx context.Context, cfg *config.Config, options Replacing) (*replacer, error) {
	store, err := stores.Open(ctx, cfg, options.Logger)
	if err != nil {
		return nil, err
	}
	stores.SelectEndpoint(ctx, cfg, store)
	r := &replacer{Replacing: options, store: store}
	if r.cfg, r.host, err = options.Locate(ctx, cfg, store); err == nil {
		r.node, err = openJournal(r.cfg, r.host, r.Logger)
	}
	if errors.Is(err, journal.ErrBusy) {
		err = refused("data replacement", err.Error()+"; wait for the running upgrade or restore, whose log is in "+cfg.Postgres.StateDir+", or stop the agent")
	}
	if err != nil {
		return nil, errors.Join(err, store.Close())
	}
	if err := r.node.Clean(ctx); err != nil {
		r.close()
		return nil, fmt.Errorf("could not finish an interrupted rollback: %w", err)
	}
	return r, nil
}

func (r *replacer) close() {
	r.node.Close()
	_ = r.store.Close() // the store is no longer needed
}

func refused(what, why string) error { return fmt.Errorf("%s %w: %s", what, admin.ErrRefused, why) }

// newWork returns the description of a replacement of this node's data. The details of the new data
// are filled in later.
func newWork(cfg *config.Config, node *journal.Node, cause record.GenerationCause, what, by string) (work journal.Work, err error) {
	disk, err := ha.FileDisk(cfg.Postgres.StateDir)
	if err != nil {
		return work, err
	}
	state, err := disk.Load()
	if err != nil {
		return work, err
	}
	if work.Number, err = node.Number(); err != nil {
		return work, err
	}
	work.Phase = journal.Placing
	work.Replacement = operation.Replacement{
		Nonce: rand.Text(), Cause: cause, Member: quorum.Member{Node: cfg.Node, Incarnation: strings.ToLower(rand.Text()[:8])},
		Promised: state.Pledge, What: what, By: by,
	}
	if state.Incarnation != "" { // A host without state has no previous incarnation.
		work.Replacement.Before = state.Member(cfg.Node)
	}
	return work, nil
}

// UndoReplacement returns this node to the data from before an upgrade, or from before the first of
// a series of restores. A replacement that has not taken effect is simply canceled. Otherwise the
// old data takes effect when the agent starts, and the current data is renamed and retained.
func UndoReplacement(ctx context.Context, cfg *config.Config, upgrade bool, options Replacing) error {
	r, err := openReplacer(ctx, cfg, options)
	if err != nil {
		return err
	}
	defer r.close()
	return r.undo(ctx, upgrade)
}

func (r *replacer) undo(ctx context.Context, upgrade bool) error {
	work, begun, err := r.node.Work()
	switch {
	case err != nil:
		return err
	case begun && work.Replacement.Cause == record.GenerationUndone && work.Void == nil:
		r.Say("resuming an earlier --undo")
		return r.proceed(ctx, work)
	case begun:
		r.Say("This has not taken effect yet and will be canceled: " + work.Replacement.What)
		if err := r.Confirm(ctx, "Cancel it?"); err != nil {
			return err
		}
		if err := r.cancel(ctx, work); err != nil {
			return err
		}
		// If an earlier restore took effect before the one that was just canceled, continue and
		// undo that restore too.
		if _, err := r.node.UndoTarget(false); work.Replacement.Cause != record.GenerationRestored || !r.node.Restored() || err != nil {
			return nil //nolint:nilerr // the node has the data from before the first restore
		}
	}
	back, err := r.node.UndoTarget(upgrade)
	if err != nil {
		return err
	}
	_, last, err := r.requireStopped(ctx, work)
	if err != nil {
		return err
	}
	r.Say(describeScope(last))
	r.warnAboutSlots(r.cfg)
	r.Say("A subscription will skip the changes that it has received since then. To copy its tables again, drop it, empty the tables and create it again.")
	r.Say(fmt.Sprintf("The cluster will return to the PostgreSQL %d data in %s. It will not contain later changes; every node retains its current data until --finish.", back.Major, back.Dir))
	if err := r.Confirm(ctx, "Return to that data?"); err != nil {
		return err
	}
	if work, err = newWork(r.cfg, r.node, record.GenerationUndone, fmt.Sprintf("returned to the earlier data (PostgreSQL %d)", back.Major), r.By); err != nil {
		return err
	}
	work.Operation = &journal.Undo{Back: back.Number, UndoesRestore: !upgrade}
	work.Replacement.SingleCopy = r.AllowSingleCopy
	work.Replacement.LastTerm = last
	return r.replace(ctx, work)
}

// cancel abandons a replacement that an earlier command or agent has left pending.
func (r *replacer) cancel(ctx context.Context, work journal.Work) error {
	// An agent may have died just after it recorded the replacement. No other copy counts from then on.
	if work.Phase == journal.Ready {
		now, _ := stores.ReadRecords(ctx, r.cfg, r.store) // The embedded store stops with the agents.
		isWork := func(g stored.Generation) bool { return g.Nonce == work.Replacement.Nonce }
		if slices.ContainsFunc(now.Generation.Value.Chain(), isWork) {
			return refused("data replacement", "the replacement has already taken effect; start pghad to complete it")
		}
	}
	return r.node.Abandon(ctx, work)
}

// requireStopped returns an error if an agent is known to be running, or if the records belong to
// another cluster or are stale. It returns nil records if the embedded store is unavailable, because
// it stops with the agents, and accepts a store that a disaster has emptied. That is safe because
// the agent checks the records before the new data takes effect, and until then the old data is
// only renamed.
//
// It also returns the last term of the cluster, which has ended; see operation.Replacement.LastTerm.
func (r *replacer) requireStopped(ctx context.Context, work journal.Work) (_ *stored.Cluster, last stored.Term, _ error) {
	const what = "data replacement"
	if statedir.AgentRunning(r.cfg) {
		return nil, last, refused(what, "pghad is running on this node; "+stopRemedy)
	}
	now, err := stores.ReadRecords(ctx, r.cfg, r.store)
	switch {
	case err != nil && ctx.Err() == nil && r.cfg.DCS.Type == config.StoreEmbedded:
		last, err = r.lastTermWithoutStore(ctx)
		return nil, last, err
	case err != nil:
		return nil, last, fmt.Errorf("could not read the records of cluster %s: %w", r.cfg.Cluster, err)
	}
	var running []string
	for _, host := range now.Members {
		running = append(running, host.Name)
	}
	switch {
	case len(running) > 0 || now.Leader.Held():
		return nil, last, refused(what, "pghad is running on "+cmp.Or(strings.Join(running, ", "), now.Leader.Holder)+"; "+stopRemedy)
	case r.node.MayCreate(now, work):
		return &now, last, nil
	case now.Quorum.Value.Version == 0:
		return nil, last, refused(what, "the store has no cluster "+r.cfg.Cluster+"; if the store was lost, move the state directory away on every node and retry")
	case now.Maintenance.On():
		return nil, last, refused(what, "maintenance mode is on; run sudo pghad maintenance disable, and "+stopRemedy)
	}
	return &now, journal.LastTerm(now.History.Value), r.node.Authorize(now)
}

const stopRemedy = "stop pghad on every node, the primary last"

// lastTermWithoutStore returns the last term that this node knows of, from its state or else from
// its stopped store member. An outdated term is safe, because it makes the replacement void. A term
// that has not ended is not safe, and the store may be unavailable only to this node, so the
// function also verifies that the primary of that term has stopped.
func (r *replacer) lastTermWithoutStore(ctx context.Context) (stored.Term, error) {
	last, err := r.node.RememberedTerm()
	if err != nil {
		return last, err
	}
	if last.ID == 0 {
		if last, err = storedLastTerm(r.cfg); err != nil {
			r.Say("warning: could not read this node's copy of the store: " + err.Error())
		}
	}
	if last.ID == 0 {
		return last, nil
	}
	members := slices.Sorted(maps.Keys(embedded.Current(r.cfg).DCS.Embedded.Members))
	if why := primaryNotStopped(last.Primary, members, embedded.Probe(ctx, r.cfg)); why != "" {
		return last, refused("data replacement", why)
	}
	return last, nil
}

// storedLastTerm returns the last term in the database of this node's stopped store member.
func storedLastTerm(cfg *config.Config) (stored.Term, error) {
	keys, err := record.NewKeys(cfg.Namespace, cfg.Cluster)
	if err != nil {
		return stored.Term{}, err
	}
	value, err := embedded.ReadStopped(cfg, keys.History())
	if err != nil {
		return stored.Term{}, err
	}
	history, err := stored.Decode[stored.History](keys.History(), value)
	return journal.LastTerm(history), err
}

// primaryNotStopped explains why the last primary may still accept commits, or returns "". The
// running argument is the result of member.Probe. A primary that is unreachable counts as stopped if
// all other members are stopped, because it then has neither a store nor standbys.
func primaryNotStopped(primary string, members []string, running map[string]bool) string {
	switch runs, reached := running[primary]; {
	case runs:
		return "pghad is running on " + primary + "; " + stopRemedy
	case reached:
		return ""
	}
	for _, node := range members {
		if runs, reached := running[node]; node != primary && (runs || !reached) {
			return fmt.Sprintf("could not verify that the cluster has stopped: the last primary, %s, is unreachable, and %s is running or unreachable too; %s, "+
				`or, for hosts that will not return, see "Lost majority" in /usr/share/doc/pghad/docs/runbooks.md`, primary, node, stopRemedy)
		}
	}
	return ""
}

// describeScope describes the commits and settings that a restore or undo may lose.
func describeScope(last stored.Term) string {
	if last.ID == 0 {
		return "This node has no records of the cluster, so the operation takes effect only if the store is empty. " +
			"An empty store has lost the cluster-wide configuration: afterward, apply your saved copy with sudo pghad edit-config --replace FILE."
	}
	return fmt.Sprintf("The last primary that this node knows of is %s (term %d). The operation is void if the cluster has a later term when pghad starts here.", last.Primary, last.ID)
}

// replace performs a restore or an undo. It first checks again that the cluster is stopped, because
// the operator may have taken a long time to answer the prompt.
func (r *replacer) replace(ctx context.Context, work journal.Work) error {
	now, last, err := r.requireStopped(ctx, work)
	if err != nil {
		return err
	}
	if last.ID != work.Replacement.LastTerm.ID {
		return refused("data replacement", "the last term of the cluster has changed since the command started; run the command again")
	}
	if err := r.node.Stop(ctx); err != nil {
		return err
	}
	if restore, is := work.Operation.(*journal.Restore); is {
		if err := restore.Prepare(r.node); err != nil {
			return err
		}
	}
	if now == nil || r.node.MayCreate(*now, work) {
		err = r.node.StartWithoutStore(work)
	} else {
		err = r.node.Start(*now, work)
	}
	if err != nil {
		return err
	}
	if now != nil { // In an empty store, the announcement also prevents a bootstrap; see restoringNode.
		if err := announce(ctx, r.cfg, r.store, work.Replacement.What, r.By, r.Logger); err != nil {
			r.Say("warning: could not announce this operation in the store, so start pghad on this node first: " + err.Error())
		}
	}
	return r.proceed(ctx, work)
}

// startPlacing journals that the new data is complete.
func (r *replacer) startPlacing(ctx context.Context, work *journal.Work) error {
	now, err := awaitRecords(ctx, r.cfg, r.store)
	if err != nil {
		return fmt.Errorf("could not read the records of cluster %s: %w", r.cfg.Cluster, err)
	}
	placing := *work
	placing.Phase = journal.Placing
	if err := r.node.Start(now, placing); err != nil {
		return err
	}
	*work = placing
	return nil
}

// proceed puts the new data in place. After an error, it puts the old data back.
func (r *replacer) proceed(ctx context.Context, work journal.Work) error {
	r.Say("putting the new data in place")
	_, err := r.node.Proceed(ctx, work)
	if err == nil {
		return nil
	}
	r.Say("putting the old data back")
	if failed := r.node.Abandon(context.WithoutCancel(ctx), work); failed != nil {
		return fmt.Errorf("%w; could not put the old data back: %w; correct this and run sudo pghad %s --undo", err, failed, work.Operation.Command())
	}
	return fmt.Errorf("%w; the data of this node is unchanged", err)
}
