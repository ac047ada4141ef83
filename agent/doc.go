// Package agent runs a complete pghad node inside your own program.
//
// The command "pghad run" is a call to [Run], so an embedded agent has all of its features: the
// configuration file, the guard, the REST API, the web UI, metrics, the embedded etcd, callbacks
// and systemd notification. It can join a cluster of pghad agents, and the pghad commands manage
// it like any other node. [Config] adds a policy, event handlers, a logger, HTTP routes, a
// custom store or a wrapper for the PostgreSQL controller.
//
// Use [Main] if the agent is the whole program, and [Run] if the program has its own command line.
//
// To list, inspect or watch clusters, use package ha/admin, which does not link the daemon; see
// docs/fleets.md. [Open] supplies it with the store of a configuration file.
//
// # Child processes
//
// The agent starts the program's executable again as the guard (unless pghad-guard is installed),
// as the embedded etcd member, and to clone a replica after a major version upgrade. Importing
// this package is enough for that: such a process takes over during package initialization, and
// main never runs in it. The initializers of other packages may run first, so they must not start
// servers or processes, or depend on the command line or the environment.
//
// While it runs, the agent also handles SIGHUP and makes the process a child subreaper. Processes
// that the program starts with os/exec are not affected.
//
// # Global registries
//
// The embedded etcd's packages register debugging endpoints on [net/http.DefaultServeMux], and
// metrics in the default Prometheus registry. Serve your own mux and registry, so that your program
// does not expose them.
package agent
