// Package zk implements dcs.Store on ZooKeeper 3.5 and later.
//
// It uses go-zookeeper/zk for the wire protocol only, and bypasses or overrides the rest of that
// client. The client reconnects silently, opens a new session on the same Conn, drops events, does
// not report the granted session timeout, and has a lock that two clients can hold at once.
//
// # Mapping
//
// The first one or two segments of a key are znodes that act as folders. The rest of the key is the
// name of a single znode in that folder, with colons instead of slashes. For example,
// /service/main/quorum and /service/main/quorum/members/a are the znodes :quorum and
// :quorum:members:a in the folder /service/main. This lets any key have both a value and keys below
// it, including session keys, which are ephemeral znodes. Characters that ZooKeeper does not allow
// in names are percent-encoded.
//
// Revision is the znode's mzxid and Created is its czxid, both of which increase over the lifetime
// of an ensemble. However, a ZooKeeper transaction can check only a znode's version, which restarts
// when the znode is recreated. Each folder therefore acts as a counter: creating a key increments
// its folder's version in the same transaction. If a folder still has the version that was read
// before its znodes, no key in it has been created since. An absent key is then still absent, and
// an existing znode is still the one that was read. Commit reads the keys, evaluates the guards,
// and sends a transaction that is conditional on those versions, retrying if they have changed.
//
// Folders are never deleted; remove one only while no client is running. When creating a znode
// manually, also set the data of its folder to any value.
//
// Ephemeral znodes cannot change owners, so moving a key to another session recreates it with a
// greater Created revision. A transaction can write keys in at most one session.
//
// # Reads
//
// Each read is preceded by a no-op transaction, which costs the ensemble one log write. ZooKeeper's
// sync is not sufficient, because a deposed leader answers it until it notices that it was deposed.
//
// # Sessions
//
// Each session has its own connection, because an ephemeral znode belongs to the session of the
// connection that created it. Writes in a session that this Store did not open are rejected.
//
// A renewal reopens the session on a new connection and then runs a transaction in it. Both steps
// are necessary. Only the leader tracks session timeouts, and followers report session activity to
// it only periodically. If a follower is cut off after answering a request, the session expires
// earlier than its holder expects. Reopening a session always contacts the leader, and the
// transaction proves that this leader has not been deposed.
//
// The client would keep a session alive with pings for the lifetime of the process, so this package
// closes sessions that are not renewed in time.
//
// # Outcomes
//
// A call waits for a connection until its context is done. A request that was not passed to the
// client was definitely not applied. After that, only the errors in errorClasses guarantee this,
// and all others are reported as dcs.ErrAmbiguous. The Store does not read back to resolve an
// outcome, because a value that it finds may come from another client, and a missing write may
// still be applied.
package zk
