package quorum

import (
	"fmt"
	"slices"
	"strings"

	"github.com/pghad/pghad/pg"
)

// Member identifies a node together with the incarnation of its data. A new incarnation, as after a
// re-clone or the loss of the state directory, is a different member. The text form,
// "node.incarnation", is also the member's application_name.
type Member struct {
	Node        string
	Incarnation string
}

// ParseMember parses the text form of a member. The incarnation is the part after the last dot.
func ParseMember(text string) (Member, error) {
	dot := strings.LastIndexByte(text, '.')
	if dot <= 0 || dot == len(text)-1 {
		return Member{}, fmt.Errorf("invalid member %q: expected node.incarnation", text)
	}
	return Member{Node: text[:dot], Incarnation: text[dot+1:]}, nil
}

// String returns "node.incarnation", or "" for the zero Member.
func (m Member) String() string {
	if m == (Member{}) {
		return ""
	}
	return m.Node + "." + m.Incarnation
}

// MarshalText returns the text form.
func (m Member) MarshalText() ([]byte, error) { return []byte(m.String()), nil }

// UnmarshalText parses the text form. Empty text is the zero Member.
func (m *Member) UnmarshalText(text []byte) error {
	if len(text) == 0 {
		*m = Member{}
		return nil
	}
	parsed, err := ParseMember(string(text))
	if err != nil {
		return err
	}
	*m = parsed
	return nil
}

// Compare orders members by their text forms, which is their order in records. It avoids building
// those strings in most cases.
func (m Member) Compare(n Member) int {
	switch {
	case m.Node == n.Node:
		return strings.Compare(m.Incarnation, n.Incarnation)
	case strings.HasPrefix(m.Node, n.Node), strings.HasPrefix(n.Node, m.Node): // "a.x" sorts after "a-b.x"
		return strings.Compare(m.String(), n.String())
	default:
		return strings.Compare(m.Node, n.Node)
	}
}

// Mode is the replication mode, which determines how durable commits are.
type Mode string

const (
	ModeQuorum Mode = "quorum" // commits wait for any K of the members
	ModeSync   Mode = "sync"   // commits wait for one synchronous standby
	ModeAsync  Mode = "async"  // commits wait for no standby; a failover's loss is limited and recorded
)

// Valid reports whether m is a known mode.
func (m Mode) Valid() bool { return m == ModeQuorum || m == ModeSync || m == ModeAsync }

// Config is the recorded quorum: the nodes that have the acknowledged commits. D, the set of nodes
// that vote in elections, consists of the members and the primary.
type Config struct {
	Mode    Mode     `json:"mode"`
	Primary Member   `json:"primary"`
	Members []Member `json:"members"` // sorted, without the primary
	K       int      `json:"k"`       // the number of members that a commit waits for

	// The following fields apply only while K is 0. If neither is set, the primary commits by itself
	// until a replica joins, as in a cluster that was created with a single node.

	// AwaitReplica keeps a primary in strict mode from serving until K is at least 1.
	AwaitReplica bool `json:"await_replica,omitempty"`
	// Inherited is the synchronous_standby_names that an adopted server had before. It stays in effect
	// until K is at least 1, so that the adoption does not make commits less durable.
	Inherited string `json:"inherited,omitempty"`
}

// D returns the members and the primary in sorted order. These are the nodes that vote. The zero
// Config has none.
func (c Config) D() []Member {
	if c.Primary == (Member{}) {
		return slices.Clone(c.Members)
	}
	d := append(slices.Clone(c.Members), c.Primary)
	slices.SortFunc(d, Member.Compare)
	return d
}

// InD reports whether m, with this exact incarnation, is the primary or a member.
func (c Config) InD(m Member) bool { return m == c.Primary || slices.Contains(c.Members, m) }

// The decisions use the terms of docs/protocol.md for D and InD.

func (c Config) recordedNodes() []Member  { return c.D() }
func (c Config) isRecorded(m Member) bool { return c.InD(m) }

// W returns the number of copies of every acknowledged commit, including the primary's.
func (c Config) W() int { return c.K + 1 }

// R returns the number of votes that an election needs, |D| - W + 1. Any R nodes overlap any W
// nodes.
func (c Config) R() int { return len(c.Members) + 1 - c.K }

// Setting returns the synchronous_standby_names that corresponds to the record.
func (c Config) Setting() pg.SyncSetting {
	if c.K == 0 || len(c.Members) == 0 {
		return pg.SyncSetting{}
	}
	names := make([]string, len(c.Members))
	for i, m := range c.Members {
		names[i] = m.String()
	}
	return pg.SyncSetting{Method: pg.SyncAny, K: c.K, Names: names}
}

// After returns the quorum for the term of an election's winner. The winner applies the result's
// Setting before its promotion. The set of voters (see [Config.D]) is unchanged: the winner becomes
// the primary, and the former primary becomes a member with its recorded incarnation. K is
// unchanged unless there are fewer than K members.
func (c Config) After(winner Member) Config {
	next := c
	next.Primary = winner
	next.Members = nil
	for _, m := range c.recordedNodes() {
		if m != winner { // as a member too, the winner's copy of each commit would count twice
			next.Members = append(next.Members, m)
		}
	}
	return next.withK(min(next.K, len(next.Members)))
}

// Equal reports whether two configurations are the same.
func (c Config) Equal(o Config) bool {
	return c.Mode == o.Mode && c.Primary == o.Primary && c.K == o.K && slices.Equal(c.Members, o.Members) &&
		c.AwaitReplica == o.AwaitReplica && c.Inherited == o.Inherited
}

// Validate returns an error if the configuration is invalid.
func (c Config) Validate() error {
	switch {
	case !c.Mode.Valid():
		return fmt.Errorf("quorum: unknown mode %q", c.Mode)
	case c.Primary == (Member{}):
		return fmt.Errorf("quorum: no primary")
	case c.K < 0 || c.K > len(c.Members):
		return fmt.Errorf("quorum: invalid k = %d for %d members", c.K, len(c.Members))
	case !slices.IsSortedFunc(c.Members, Member.Compare):
		return fmt.Errorf("quorum: members are not sorted")
	case slices.Contains(c.Members, c.Primary):
		return fmt.Errorf("quorum: primary %s is also a member", c.Primary)
	}
	for i := 1; i < len(c.Members); i++ {
		if c.Members[i] == c.Members[i-1] {
			return fmt.Errorf("quorum: duplicate member %s", c.Members[i])
		}
	}
	if _, err := pg.ParseSyncSetting(c.Inherited); err != nil {
		return fmt.Errorf("quorum: %w", err)
	}
	return nil
}

// String formats the configuration as in "a.1 + ANY 1 (b.2, c.3)".
func (c Config) String() string {
	names := make([]string, len(c.Members))
	for i, m := range c.Members {
		names[i] = m.String()
	}
	return fmt.Sprintf("%s + ANY %d (%s)", c.Primary, c.K, strings.Join(names, ", "))
}
