// Package embedded runs a node's member of the embedded etcd. The nodes form the etcd cluster
// themselves, so three hosts need no external store.
//
// The member is a separate process (Run) that the agent starts and restarts (Start). It lives
// exactly as long as the agent: it exits when its standard input is closed, however the agent
// exits. It ignores the signals that shut the agent down, because the agent still needs the store
// to release its locks.
//
// A member without data joins the existing etcd cluster, or bootstraps a new one together with all
// other members; see bootstrapOrJoin. After that, etcd's member list takes precedence over the
// configured one; see Current. Members, Remove and Repair implement operator commands.
//
// Each node saves that list in members.json, and uses it until dcs.endpoints is changed. A member
// reads a changed configuration file only when its agent restarts. A store that is restored from a
// snapshot has a new cluster ID and higher revisions, so old members and delayed writes cannot
// affect it.
//
// # Leadership
//
// Each agent uses its local member. The etcd leadership moves away from the primary's host and zone
// once any running switchover has ended, and a witness leads only as a last resort. An agent whose
// member fails uses another member, and returns to its own when that has recovered. Unless etcd
// elects a new leader, it returns at most once in 30 s.
//
// # Zones
//
// If every node has a zone, and the layout can survive the loss of any one, the store keeps fewer
// than half of its members in each zone. A surplus node connects as a client, preferably to a
// member in its own zone. The store removes a surplus member only while all others respond, and
// adds it again when its zone has room. If the link between two sites fails, agents that are cut
// off from the etcd leader use the witness's member.
//
// # Space
//
// The leader checks for the alarm NOSPACE every 5 s. It then compacts and defragments the members
// one at a time, itself last, and logs each failed attempt at intervals that grow to 2 minutes. It
// also compacts a database that has reached half of the limit. Without an alarm, it defragments
// only while all members respond and less than 40 MB is in use, because a member answers no
// requests in the meantime.
package embedded
