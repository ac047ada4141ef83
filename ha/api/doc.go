// Package api implements a node's REST API: health checks for load balancers, endpoints for
// operators, and requests between nodes. Most programs need only [Open]:
//
//	service, err := api.Open(ctx, api.Config{
//		Listen:      "10.0.0.1:8008",
//		Credentials: api.CredentialsConfig{Username: "pghad", PasswordFile: "/etc/agent/api-password"},
//	})
//	...
//	defer service.Close()
//
// Set the [Service] as the API in ha.NodeConfig or ha.InstanceConfig. It consists of a [Handler], a
// [Server] that runs the Handler, and a [Client], which you can also use separately.
//
// Health checks and requests between nodes work without the store. During a store outage, a primary
// stays writable as long as its quorum members promise not to elect another node, and load
// balancers can still find it.
//
// # Health checks
//
// With a HealthReporter, the Handler serves GET, HEAD and OPTIONS for Patroni's paths: /primary,
// /replica and the others listed in docs/rest.md. The status is 200 or 503 and is computed from
// memory. NodeHealth adapts an *ha.Node or an *ha.Instance. A node is never reported as the primary
// after its write lease has expired.
//
// # Watching the primary
//
// GET /watch is a long poll for the current primary and its state, for connection pools. Like the
// health checks, it needs no password. docs/rest.md describes the response.
//
// With ?version=VERSION, the response waits until any field changes, for at most 30 s. Meanwhile
// the node sends a newline every second, so a few seconds of silence mean that it is frozen or
// unreachable.
//
// To shorten the drain before a planned stop, add &client=ID, with a random ID for each node. After
// a report of "draining", finish your work within 1 s, and confirm the notice with the next poll.
//
// A client should poll all nodes and use the primary with the highest term. Within a term, prefer
// the primary's own response: the other nodes take its state from the store, and never report
// "draining". An unreachable agent does not imply a failed server, because PostgreSQL keeps running
// while its agent restarts. However, if the agent last reported "draining", ignore an "open" from
// the other nodes for several seconds.
//
// # State
//
// GET /patroni and, with a ClusterReporter, /cluster, /history and /config return what the node
// last read, in Patroni's format. They are protected by Credentials. GET /metrics is served by
// HandlerConfig.Metrics, for example from package ha/metrics.
//
// # Changes and events
//
// With an Operator, the Handler lets clients change the configuration and request a switchover or
// failover. With a ServerKeeper, such as an *ha.Node, it can restart and re-clone the node's
// PostgreSQL server. An unsuccessful request returns {"error": …, "outcome": …}, where the outcome
// is refused, failed or unknown. GET /events streams the events of a Feed. OpenAPI describes all
// endpoints, and Client.Ask and Client.Follow call them.
//
// # Promises
//
//	POST /peer/promise    {"format":1,"id":…,"cluster":…,"term":…,"nonce":…,"primary":…,"member":…,"for":…}
//	                      {"format":1,"id":…,"cluster":…,"term":…,"member":…,"given":…,"why":…}
//
// The fields are those of ha.PromiseRequest and ha.Promise. "format" is the protocol version; a
// node rejects a format that it does not know. "id" is random for each request and is echoed in the
// response, so that a cached or delayed response cannot be mistaken for a new one. A body is
// invalid if it has an unknown field, lacks a required one, or has data after the object.
//
// A primary sends the same request several times per second. To make that cheap, a client may add
// the header "Upgrade: pghad-promise/1". If the promise is given, the server responds with status
// 101, followed by the response object on one line. After that, each byte from the client repeats
// the request, and the server echoes the byte if it renews the promise. Otherwise it sends an HTTP
// response and closes the connection. A node that does not support the upgrade handles every
// request normally.
//
// A refused promise is a valid response with status 200. Every other status has the body {"error":
// "message"} and means that the node made no decision: 400 for an invalid body, 401 and 403 for an
// unauthorized client, 404 for an unknown path, 405 for the wrong method, 413 and 415 for a body
// that is too large or not JSON, 429 and 503 for too many requests, and 500 and 503 if the node
// cannot respond.
//
// A node depends on its connections to other nodes only when the store or the primary fails, so it
// probes them continuously. A probe requests a promise for a nonexistent term,
// which every node refuses.
//
// # Response validation
//
// The Client accepts a response only if it arrives in time with status 200, is valid JSON, and
// matches the request's ID, cluster, term and member. A timeout, any other status, a redirect, and
// a response from another incarnation of the member are errors. The Client uses no proxy, follows
// no redirects, and limits the size of a response.
//
// # Authentication
//
// Credentials define how a node authenticates itself and what it requires from clients: a
// certificate signed by its CAs, a user name and password, or both. The files are reloaded when
// they change. A Server that is reachable from other hosts and requires no authentication refuses
// to start (ErrUnprotected), and a Handler in that situation serves only health checks. Health
// checks need neither a password nor a client certificate, unless RequireClientCertificates rejects
// the connection first, but CredentialsConfig.Allow applies to them. CredentialsConfig.OpenState
// extends the same treatment to the endpoints that Patroni serves without a password, except for
// GET /config.
//
// # Limits
//
// To shed excess load cheaply, the package limits connections, request rates, sizes, durations and
// concurrent requests. By default, a node allows these rates per second, and bursts of twice as
// much. An IPv6 /64 network counts as one address. Excess requests get status 429, and excess
// connections are closed.
//
//   - Health checks: 1,000 per address, and 2,000 in total.
//   - Heartbeats from the primary: 50 per address, and 500 in total.
//   - Other requests, except /watch: 50 per address, and 500 in total.
//   - New connections: 200 per address, and 500 in total.
//
// A node keeps at most 256 connections open, and 64 from one address. It closes idle ones to make
// room. The TLS handshake and the request header each time out after 5 s, and an idle connection is
// closed after 90 s.
//
// Connections that use /watch have separate limits; see ServerConfig.MaxWatchers. A node accepts
// 4,096 of them, or half of its limit on open files if that is less, and half as many from one
// address. Further clients get status 503. Polls are limited to 4,096 per second in total.
//
// The body of PATCH or PUT /config may have 256 KiB, and that of any other command 16 KiB. Both may
// have 32 levels of nesting.
//
// # Requirements for callers
//
//   - All nodes of a cluster must use the same kind of Credentials. A node's certificate must be
//     valid for the host name that other nodes use to reach it. It must allow server authentication
//     and, if client certificates are required, client authentication.
//   - The program that opens Credentials and a Server must close them. Close the Server after the
//     node has stopped.
//   - A program that runs the Handler in its own http.Server must set its own timeouts.
package api
