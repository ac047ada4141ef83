package journal

import (
	"context"
	"encoding/json"
	"fmt"
	"os"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/operation"
)

// Work describes a replacement that is in progress on this node. Its JSON is stored, as one object with
// the fields of its Operation.
type Work struct {
	Phase       Phase                 `json:"phase"`
	Replacement operation.Replacement `json:"replacement"`
	// Number is the generation of the old data.
	Number uint64 `json:"number"`
	// Abandoned is set once Abandon has started to put the old data back.
	Abandoned bool `json:"abandoned,omitempty"`
	// Void is set once the replacement is void. It can then only be abandoned.
	Void *record.VoidReplacement `json:"void,omitempty"`

	Operation Operation `json:"-"`
}

// Phase is the progress of a replacement.
type Phase string

const (
	Making  Phase = "making"  // The new data is in a directory of its own, and the old data is still in place.
	Placing Phase = "placing" // The old data is being retired and the new data is being moved in.
	Ready   Phase = "ready"   // The new data is in place but is not recorded in the store yet.
)

// Operation is the source of the new data: an *Upgrade, a *ManualUpgrade, a *Restore, a *StagedRestore
// or an *Undo. After a crash, install and rollBack can be repeated, and rollBack can follow any part of
// install.
type Operation interface {
	// Command returns the name of the pghad command that the operation belongs to.
	Command() string
	// install retires the old data and puts the new data in its place.
	install(ctx context.Context, n *Node, w *Work) error
	// rollBack removes the new data, which has not taken effect, and puts the old data back.
	rollBack(ctx context.Context, n *Node, w Work) error
}

// commonFields is Work without its JSON methods.
type commonFields Work

// MarshalJSON implements json.Marshaler.
func (w Work) MarshalJSON() ([]byte, error) {
	fields := map[string]json.RawMessage{}
	for _, part := range []any{commonFields(w), w.Operation} {
		data, err := json.Marshal(part)
		if err != nil {
			return nil, err
		}
		if err := json.Unmarshal(data, &fields); err != nil {
			return nil, err
		}
	}
	return json.Marshal(fields)
}

// UnmarshalJSON implements json.Unmarshaler. The file does not name its operation, which follows from
// the cause and two fields.
func (w *Work) UnmarshalJSON(data []byte) error {
	var file struct {
		commonFields
		Made string `json:"made"`
		Here bool   `json:"here"`
	}
	if err := json.Unmarshal(data, &file); err != nil {
		return err
	}
	*w = Work(file.commonFields)
	switch cause := w.Replacement.Cause; {
	case cause == record.GenerationUpgraded && file.Here:
		w.Operation = &ManualUpgrade{}
	case cause == record.GenerationUpgraded:
		w.Operation = &Upgrade{}
	case cause == record.GenerationRestored && file.Made != "":
		w.Operation = &StagedRestore{}
	case cause == record.GenerationRestored:
		w.Operation = &Restore{}
	case cause == record.GenerationUndone:
		w.Operation = &Undo{}
	default:
		return fmt.Errorf("unknown cause %q", cause)
	}
	return json.Unmarshal(data, w.Operation)
}

// Work returns the replacement that is in progress on this node, if there is one.
func (n *Node) Work() (Work, bool, error) {
	w, found, err := workFile(n.cfg).Read()
	if found {
		w = n.migrateWork(w)
	}
	return w, found, err
}

// InProgress reports whether a replacement was started on the node. It writes nothing.
func InProgress(cfg *config.Config) bool {
	_, err := os.Stat(workFile(cfg).Path)
	return err == nil
}

func (n *Node) saveWork(w Work) error {
	defer n.Effects.Begin("save work " + string(w.Phase))()
	return workFile(n.cfg).Write(w)
}

func (n *Node) removeWork() error {
	defer n.Effects.Begin("remove work")()
	return durable.Remove(workFile(n.cfg).Path)
}
