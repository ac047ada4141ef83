// Package etcd implements dcs.Store on etcd 3.4 and later.
//
// It uses etcd's client for connections, load balancing and credentials, but sends each call
// itself, without the client's retries. The client's higher-level features are not used: its
// concurrency package can report an election as won by a node that holds nothing, KeepAliveOnce
// retries without a delay while a server is down, and its watcher hides disconnections.
//
// A Store opens its own connections, because it must observe which requests were sent and choose
// the member for each. A program that already has an etcd client should pass the same endpoints,
// TLS settings and credentials.
//
// # Mapping
//
// Revision is etcd's mod revision and Created is its create revision. A session is an etcd lease,
// identified by the lease ID in hexadecimal. A prefix is a key range. Reads are linearizable, and
// every call requires the responding member to have a leader.
//
// # Outcomes
//
// A call waits for a connection until its context is done. The Store observes whether each request
// was written to a connection; if it was not, it definitely was not applied. Once it was written,
// only certain server errors guarantee that, as listed in errorClasses. All other errors are
// reported as dcs.ErrAmbiguous.
//
// # Renewals
//
// A renewal is a keep-alive followed by a linearizable read, which can also check guards (see
// dcs.Prover). It succeeds only if both are answered in the same Raft term. Before etcd 3.4.31 and
// 3.5.13, a paused leader answers a keep-alive when it resumes, even though the other members have
// elected a new leader that is unaware of the renewal. In those versions it can also revoke leases
// that were renewed while it was paused, which a client cannot prevent. Before etcd 3.4.42, 3.5.28
// and 3.6.9, such a leader can also answer a linearizable read with stale data. If members can be
// paused for long periods, as virtual machines can, use a newer etcd.
//
// The same read checks whether the Store's watches are up to date, and sets dcs.Update.AsOf if they
// are.
//
// # Space
//
// An etcd that is never compacted rejects writes once its database is full. Store implements
// a health check that warns about this.
//
// # Multiple members
//
// All calls go to the first connected endpoint, until that member misses a call's deadline or
// reports that it cannot serve. Calls then move to the next endpoint in round-robin order, and so
// do watches. A member that refuses connections therefore affects no calls. An unresponsive member
// (a stopped host, or a network that drops packets) affects only the calls in progress, whose
// outcome is unknown. The caller must retry them.
//
// # Authentication
//
// If a user name is configured, the first call logs in. The server invalidates the resulting token
// after a timeout, on restart, and when users or roles change. A call that is rejected because of
// its token was not applied, so the Store logs in again and resends it once.
package etcd
