// Package object implements dcs.Store on top of a single object that supports compare-and-swap by
// version, such as a Kubernetes object, a DynamoDB item, a Consul key, an S3 object or a file.
//
//	store, err := object.Open(object.Config{Object: mine})
//
// All keys are stored in that object, so a transaction on any number of keys is a single write.
// Concurrent calls are batched into one write. A write that conflicts with another client's is
// retried against the new content. The store tolerates a proxy that repeats a write, or that
// returns status 503 for one that was applied.
//
// # Sessions
//
// The object has no clock. Each session has a counter that its holder increments on every renewal.
// A session expires when some client has observed the same counter value for a full TTL on its own
// clock. The holder measures from before it sends a renewal, and other clients measure from after
// they read it, so a session never expires early, regardless of clock offsets. Clock rates must be
// accurate or be allowed for; see package dcs.
//
// A newly started client needs a full TTL before it can expire a session. After an outage of the
// object, during which no holder may have been able to renew, sessions get a grace period of half a
// TTL. Otherwise the first client to reconnect would expire the sessions of all others.
//
// # Requests
//
// A renewal costs one read and one write, or only the write if the object implements Waiter. A
// watch reports the state that renewals have read, along with its age, so the caller needs no
// additional reads. The watch polls the object if nothing else has read it for Config.Calm, more
// often for a while after a key is created or deleted, and whenever a session is due to expire.
//
// Clients renew at the same interval, so two renewals that collide once would collide every time,
// and one of them would always be sent twice. The client that lost the race therefore delays its
// later renewals by up to 250 ms.
package object
