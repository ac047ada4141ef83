package record

// Generation is the value of `generation`: an operator has had the data of one node take the place of all other
// copies, by a major upgrade of PostgreSQL or by going back to a backup. There is none before the first time. A node
// whose data is of an earlier generation keeps it aside, and joins with a copy.
type Generation struct {
	Format int             `json:"format"`
	Number uint64          `json:"number"` // the first one is 1
	Nonce  string          `json:"nonce"`
	Cause  GenerationCause `json:"cause"`
	Node   string          `json:"node"`             // whose data it is
	Term   uint64          `json:"term"`             // that it began with
	Major  int             `json:"major"`            // version of PostgreSQL of the data
	Former string          `json:"former,omitempty"` // system identifier of the data before
	// Keeper is the node whose old data has to stay usable, "" where that is not known. Others may make their new data of it.
	Keeper string `json:"keeper,omitempty"`
	What   string `json:"what,omitempty"` // for people: what the data became
	By     string `json:"by,omitempty"`   // who has asked for it
	At     string `json:"at,omitempty"`   // RFC 3339, for people
	// Pending is a replacement that is being made, nil for none. It is for people: nodes do not go by it.
	Pending *PendingReplacement `json:"pending,omitempty"`
	// Finished is when the operator gave up the data before, RFC 3339. Until then every node keeps what it has of it.
	Finished string `json:"finished,omitempty"`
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

// PendingReplacement is data that is being made on a node to take the place of the cluster's.
type PendingReplacement struct {
	Node string `json:"node"`
	What string `json:"what"` // the data becomes
	By   string `json:"by"`
	At   string `json:"at"` // RFC 3339
}

// GenerationCause says why the data was replaced. Stable.
type GenerationCause string

const (
	GenerationUpgraded GenerationCause = "upgraded"   // pg_upgrade has made it of the data before
	GenerationRestored GenerationCause = "restored"   // it comes from a backup
	GenerationUndone   GenerationCause = "taken-back" // it is the data from before an upgrade or a restore
)

// Keeps reports whether nodes keep the data of the generation before.
func (g Generation) Keeps() bool { return g.Number > 0 && g.Finished == "" }
