// Package daemon implements the agent. It builds the library's components from a configuration,
// runs them as an ha.Node, and shuts the node down cleanly when the process is stopped. Package
// agent is its public interface. Package preflight has the startup checks, and package localnode
// derives the components' settings.
package daemon
