package record

import (
	"time"

	"github.com/pghad/pghad/pg"
)

// StandbyFormat is the format of a `quorum` record with Standby. A version that knows no standby
// clusters refuses it, so that its nodes promote nothing.
const StandbyFormat = 2

// Standby is in the record of the quorum for as long as the cluster is a standby cluster: it follows
// another one, has no commits of its own, and none of its nodes is promoted. The record names no
// primary and no members then.
type Standby struct {
	Since string `json:"since,omitempty"` // RFC 3339, for people
	By    string `json:"by,omitempty"`    // the person or program that has asked for it
	// Origin identifies a cluster that was demoted, and so has no history: see [Origin].
	Origin string `json:"origin,omitempty"`
}

// Follow is the next version of the record, of a standby cluster. Its mode is the one that the
// cluster has when it is promoted.
func (q Quorum) Follow(nonce string, standby Standby) Quorum {
	next := Quorum{Format: StandbyFormat, Version: q.Version + 1, Nonce: nonce, Standby: &standby}
	next.Mode = q.Mode
	return next
}

// Follows reports whether the cluster is a standby cluster.
func (c Cluster) Follows() bool { return c.Quorum.Value.Standby != nil }

// Source is what the leader of a standby cluster knows of the server that it streams from.
type Source struct {
	Address  string      `json:"address"` // host:port
	Primary  bool        `json:"primary"` // and not a standby itself
	Timeline pg.Timeline `json:"timeline,omitempty"`
	Streams  bool        `json:"streams"`
	// Lag is the WAL in bytes that the source had and the leader had not.
	Lag uint64 `json:"lag_bytes"`
	// Trouble says why there is no stream, "" if there is one.
	Trouble string `json:"trouble,omitempty"`
}

// Demotion is the value of `demotion`: an operator asks the leader to make the cluster a standby cluster.
// It is emptied when that is done.
type Demotion struct {
	Format int       `json:"format"`
	ID     string    `json:"id"`
	By     string    `json:"by,omitempty"`
	At     time.Time `json:"at"`
	// AllowDataLoss: commits that the other cluster does not hold may be lost.
	AllowDataLoss bool `json:"allow_data_loss,omitempty"`
	// Refused says why the leader has not done it, "" while it may yet.
	Refused string `json:"refused,omitempty"`
}

// Asked reports whether the leader has yet to answer.
func (d Demotion) Asked() bool { return d.ID != "" && d.Refused == "" }
