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
package embedded
