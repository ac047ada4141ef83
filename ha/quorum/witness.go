package quorum

import (
	"slices"
	"strings"
)

// witnessSuffix ends the incarnation of a witness. The kind of data is part of a member's identity,
// so every copy of a record shows it, even while the node is down.
const witnessSuffix = "-wal"

// WitnessIncarnation returns the incarnation of a witness for a random ID.
func WitnessIncarnation(id string) string { return id + witnessSuffix }

// IsWitness reports whether the member stores only WAL. A witness acknowledges commits and votes,
// but never becomes the primary.
func (m Member) IsWitness() bool { return strings.HasSuffix(m.Incarnation, witnessSuffix) }

// HasWitness reports whether any member is a witness.
func (c Config) HasWitness() bool { return slices.ContainsFunc(c.Members, Member.IsWitness) }

func hasData(m Member) bool { return !m.IsWitness() }

// mayAddWitness reports whether a witness may become a member now.
func (v View) mayAddWitness() bool {
	// Sync mode needs only one member, and prefers one with data.
	if v.Recorded.Mode == ModeSync && !v.allMembersDown() {
		return false
	}
	// Without a member that can replay the witness's WAL, no election could have a winner.
	return slices.ContainsFunc(v.Recorded.Members, hasData)
}

// keepLastReplica returns the removals without that of the last member with data, if only witnesses
// would remain.
func (v View) keepLastReplica(leaving []memberRemoval) []memberRemoval {
	staying := v.staying(leaving)
	if v.Recorded.K == 0 || len(staying) == 0 || slices.ContainsFunc(staying, hasData) {
		return leaving
	}
	keep := slices.IndexFunc(leaving, func(r memberRemoval) bool {
		return hasData(r.member) && Streams(v.Sync, r.member)
	})
	if keep < 0 {
		keep = slices.IndexFunc(leaving, func(r memberRemoval) bool {
			return hasData(r.member) && !slices.Contains(v.Removed, r.member.Node)
		})
	}
	if keep < 0 {
		keep = slices.IndexFunc(leaving, func(r memberRemoval) bool { return hasData(r.member) })
	}
	if keep < 0 {
		return leaving
	}
	return slices.Delete(slices.Clone(leaving), keep, keep+1)
}
