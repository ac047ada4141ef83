package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/defaults"
	"github.com/pghad/pghad/internal/operation"
	"github.com/pghad/pghad/internal/stored"
)

// ConfigView holds the cluster-wide configuration record and the configuration version that each
// running node has applied.
type ConfigView struct {
	Record record.Rec[record.Config]
	// Err is the error from decoding the record, in which case only Record's revision is set. It is
	// stored.ErrNewer if the record has a newer format.
	Err   error
	Nodes []ConfigNode // sorted by name
	Mode  quorum.Mode  // the mode in effect; "" if the cluster has none yet
}

// ConfigNode describes which version of the configuration a node has applied. The JSON format is
// stable.
type ConfigNode struct {
	Name string `json:"name"`
	record.ConfigState
	// PendingRestart lists the PostgreSQL parameters that require a server restart.
	PendingRestart []string `json:"pending_restart,omitempty"`
}

// ConfigOf extracts the ConfigView from a cluster's records.
func ConfigOf(now stored.Cluster) ConfigView {
	view := ConfigView{Record: now.Config, Err: now.ConfigErr, Mode: now.Quorum.Value.Mode}
	for _, h := range now.Members {
		node := ConfigNode{Name: h.Name, PendingRestart: h.Value.Pending}
		if h.Value.Config != nil {
			node.ConfigState = *h.Value.Config
		}
		view.Nodes = append(view.Nodes, node)
	}
	return view
}

// next returns the version for a new record. It is higher than any version that a node has applied,
// even if the store has since been restored from a backup.
func (v ConfigView) next() uint64 {
	highest := v.Record.Value.Version
	for _, n := range v.Nodes {
		highest = max(highest, n.Version)
	}
	return highest + 1
}

// Config reads the cluster-wide configuration. If the record is unreadable, the error is returned
// in ConfigView.Err.
func (o *Operator) Config(ctx context.Context) (ConfigView, error) {
	now, err := o.client.Read(ctx)
	if err != nil {
		return ConfigView{}, fmt.Errorf("could not read configuration: %w", err)
	}
	return ConfigOf(now), nil
}

// WriteConfig replaces all values in the configuration record and returns the new record. The read
// argument is the view that the caller read earlier and based the change on. The caller must
// validate the values. If the existing record has a newer format, WriteConfig returns ErrRefused.
//
// It returns dcs.ErrConflict, having changed nothing, if another client has written the record
// since it was read. It returns dcs.ErrAmbiguous if the outcome is unknown.
func (o *Operator) WriteConfig(ctx context.Context, read ConfigView, values map[string]json.RawMessage, by string) (record.Config, error) {
	const what = "write the configuration"
	if errors.Is(read.Err, stored.ErrNewer) {
		return record.Config{}, fmt.Errorf("%s: %w: %w", what, ErrRefused, read.Err)
	}
	nonce, err := defaults.Nonce(o.cfg.Rand)
	if err != nil {
		return record.Config{}, fmt.Errorf("%s: %w", what, err)
	}
	next := record.Config{
		Format:  stored.Format,
		Version: read.next(),
		Nonce:   nonce,
		Changed: o.cfg.Wall().UTC(),
		By:      by,
		Values:  maps.Clone(values),
		Pause:   read.Record.Value.Pause,
	}
	key := o.cfg.Keys.Config()
	txn := dcs.Txn{
		If:   []dcs.Guard{read.Record.Guard(key)},
		Then: []dcs.Op{{Key: key, Value: stored.Encode(next)}},
	}
	err = o.client.Commit(ctx, operation.Write{
		What: what, Previewed: true,
		Plan:    func(stored.Cluster) (dcs.Txn, error) { return txn, nil },
		Applied: func(now stored.Cluster) bool { return now.Config.Value.Nonce == nonce },
		Lost:    func(_, now stored.Cluster) bool { return now.Config.Value.Version <= next.Version }, // versions only increase
	})
	if err != nil && !errors.Is(err, dcs.ErrAmbiguous) {
		return record.Config{}, err
	}
	return next, err
}

// AwaitConfig waits until every running node has applied the given version or reported why it
// cannot; see ConfigNode.Problem. It calls progress, which may be nil, with the nodes that it is
// waiting for.
//
// It returns the cause of ctx if ctx is done, or ErrOvertaken if a newer version has been written.
// In both cases it also returns the last view that it read.
func (o *Operator) AwaitConfig(ctx context.Context, version uint64, progress func(waiting []string)) (ConfigView, error) {
	var (
		view ConfigView
		last []string
	)
	err := o.watch(ctx, func(now stored.Cluster, err error) bool {
		if err != nil {
			return false
		}
		view = ConfigOf(now)
		waiting := view.Waiting(version)
		if progress != nil && !slices.Equal(waiting, last) {
			progress(waiting)
		}
		last = waiting
		return len(waiting) == 0 || view.Record.Value.Version > version
	})
	switch {
	case err != nil:
		return view, fmt.Errorf("wait for the nodes: %w", err)
	case view.Record.Value.Version > version:
		return view, fmt.Errorf("wait for the nodes: %w: the configuration is now at version %d", ErrOvertaken, view.Record.Value.Version)
	}
	return view, nil
}

// Waiting returns the nodes that have neither applied the given version nor reported a problem with
// it.
func (v ConfigView) Waiting(version uint64) []string {
	var waiting []string
	for _, n := range v.Nodes {
		if n.Version < version && !n.Rejects(version) {
			waiting = append(waiting, n.Name)
		}
	}
	return waiting
}

// Rejects reports whether the node has reported that it cannot apply a version, or a part of it.
func (n ConfigNode) Rejects(version uint64) bool {
	return strings.HasPrefix(n.Problem, operation.VersionText(version))
}
