// Package safeguard decides whether a node may delete, overwrite, rewind or retire a data
// directory. Every code path that does so calls [Check] first, with one exception: a restore or
// undo that has no records to check renames the old data, and is checked before it takes effect. A
// test in internal/test/repo lists the unchecked calls and fails when a new one appears.
//
// An action that depends on the store needs three proofs:
//
//  1. The records continue those that the node last accepted, and no other node has read newer
//     ones. No name or identifier proves that, because a copy of a cluster has the same ones, so the
//     records must account for the node's committed position. See [Judge].
//  2. The upstream has every commit that the local data may have. See [Discard].
//  3. Enough other copies exist, or an operator ordered the action for this data.
//
// The remaining actions delete one of two local copies, and the node's durable state proves that
// the other copy is the one that counts.
//
// [Next] decides how a node follows a data replacement (an upgrade or a restore) on another node.
//
// All functions are pure. The caller must read the records immediately before it acts.
package safeguard
