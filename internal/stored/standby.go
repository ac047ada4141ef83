package stored

import (
	"slices"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/pg"
)

// StandbyFormat is the format version of a `quorum` record whose Standby field is set. Versions of
// pghad without support for standby clusters reject this format, so their nodes cannot promote a
// server.
const StandbyFormat = 2

// Standby is present in the quorum record of a standby cluster. Such a cluster replicates from a
// source cluster, has no commits of its own, and never promotes a node. Its quorum record has no
// primary and no members.
type Standby struct {
	Since string `json:"since,omitempty"` // RFC 3339, for display
	By    string `json:"by,omitempty"`    // the user or program that requested it
	// Origin identifies a cluster that was demoted, and so has no history: see [Origin].
	Origin string `json:"origin,omitempty"`
	// End is the final WAL position of a cluster that was demoted. Shipped is true if the other
	// cluster confirmed that position. Otherwise the operator has given up the WAL that it lacks.
	End     pg.Position `json:"end,omitzero"`
	Shipped bool        `json:"shipped,omitempty"`
}

// Follow returns the next version of the quorum record, marked as belonging to a standby cluster.
// It keeps the replication mode, which takes effect when the cluster is promoted.
func (q Quorum) Follow(nonce string, standby Standby) Quorum {
	next := Quorum{
		Format: StandbyFormat, Version: q.Version + 1, Nonce: nonce, Standby: &standby,
		Mode: q.Mode,
	}
	return next
}

// Follows reports whether the cluster is a standby cluster.
func (c Cluster) Follows() bool { return c.Quorum.Value.Standby != nil }

// Demotion is the value of `demotion`, an operator's request that the leader turn the cluster into
// a standby cluster. The record is emptied when the demotion is complete.
type Demotion struct {
	Format int       `json:"format"`
	ID     string    `json:"id"`
	By     string    `json:"by,omitempty"`
	At     time.Time `json:"at"`
	// AllowDataLoss permits the loss of commits that the other cluster does not have.
	AllowDataLoss bool `json:"allow_data_loss,omitempty"`
	// Refused is the leader's reason for refusing the request, or "" if it has not refused.
	Refused string `json:"refused,omitempty"`
}

// Asked reports whether the request is still pending.
func (d Demotion) Asked() bool { return d.ID != "" && d.Refused == "" }

// SiteSlot is the physical slot that each of two sites keeps for the other; see ha.Settings.Source.
const SiteSlot = "pghad__site"

// formerHistory is the name of the record that keeps the terms from before a demotion. It is only for
// display: the protocol's history must start anew, because the other cluster continues the timelines.
const formerHistory = "former_history"

// keptFormerTerms limits that record, which must fit in a single-object store next to `history`.
const keptFormerTerms = 100

// AllTerms returns the terms from before the cluster's demotions, followed by its current history.
func (c Cluster) AllTerms() History {
	return slices.Concat(c.FormerHistory.Value, c.HistoryWithOutages())
}

// RetireHistory returns the operations that end the history at a demotion, and keep it for display.
func (c Cluster) RetireHistory() []dcs.Op {
	terms := c.AllTerms()
	terms = terms[max(len(terms)-keptFormerTerms, 0):]
	for i := range max(len(terms)-keptReports, 0) {
		terms[i].Report = nil
		terms[i].Outages = nil
	}
	return []dcs.Op{{Key: c.Keys.History()}, {Key: c.Keys.Prefix() + formerHistory, Value: Encode(terms)}}
}
