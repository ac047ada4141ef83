package stored

import "github.com/pghad/pghad/ha/record"

// Generation is the value of `generation`. It records the most recent data replacement, in which
// one node's data replaced all other copies through a major upgrade or a restore from backup. The
// record does not exist before the first replacement. A node whose data belongs to an earlier
// generation keeps a copy of that data and is re-cloned.
type Generation struct {
	Format int                    `json:"format"`
	Number uint64                 `json:"number"` // starts at 1
	Nonce  string                 `json:"nonce"`
	Cause  record.GenerationCause `json:"cause"`
	Node   string                 `json:"node"`             // the node that provided the data
	Term   uint64                 `json:"term"`             // the first term of this generation
	Major  int                    `json:"major"`            // PostgreSQL major version of the data
	Former string                 `json:"former,omitempty"` // system identifier of the previous data
	// Keeper is the node whose old data must remain usable, or "" if unknown. Other nodes may reuse
	// their old data files to build their new data.
	Keeper string `json:"keeper,omitempty"`
	What   string `json:"what,omitempty"` // description of the replacement, for display
	By     string `json:"by,omitempty"`   // the user who requested it
	At     string `json:"at,omitempty"`   // RFC 3339, for display
	// AwaitReplica is set by earlier releases only. Parse moves it to the quorum record.
	AwaitReplica bool `json:"await_replica,omitempty"`
	// Pending describes a replacement in progress, or is nil. It is for display, except that
	// pghad does not bootstrap a cluster while it is set.
	Pending *PendingReplacement `json:"pending,omitempty"`
	// Void describes the last replacement that became void before it took effect, or is nil. It is
	// only for display.
	Void *record.VoidReplacement `json:"void,omitempty"`
	// Finished is when the operator allowed the previous data to be deleted (RFC 3339). Until then,
	// every node retains its copy.
	Finished string `json:"finished,omitempty"`
	// DiscardWAL allows that deletion even if the previous data has WAL that was never archived.
	DiscardWAL bool `json:"discard_wal,omitempty"`
	// Previous is the generation that this one replaced, or nil. The chain can be incomplete: its
	// length is limited, and earlier releases drop it when they write the record.
	Previous *Generation `json:"previous,omitempty"`
}

// Chain returns g and the earlier generations that it lists, newest first. It is empty if the data
// was never replaced.
func (g Generation) Chain() []Generation {
	var chain []Generation
	for next := &g; next != nil && next.Number > 0; next = next.Previous {
		chain = append(chain, *next)
	}
	return chain
}

// PendingReplacement describes a data replacement that is being prepared on a node.
type PendingReplacement struct {
	Node string `json:"node"`
	What string `json:"what"` // description of the replacement
	By   string `json:"by"`
	At   string `json:"at"` // RFC 3339
	// Step is the current step if the node's agent performs the replacement.
	Step string `json:"step,omitempty"`
}

// Keeps reports whether nodes still retain the data of the previous generation.
func (g Generation) Keeps() bool { return g.Number > 0 && g.Finished == "" }
