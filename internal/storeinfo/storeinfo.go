// Package storeinfo declares the optional methods by which a store describes its own state. Code
// that inspects a cluster uses them without linking any store client.
package storeinfo

import "context"

// HealthReporter is a store that can report server problems before they affect clients.
type HealthReporter interface {
	// Health queries the servers once. The user must have read permission on prefix, which need not
	// contain any keys. Checks that the user is not permitted to run, or that older servers do not
	// support, are skipped. An error means that no server could be queried.
	Health(ctx context.Context, prefix string) ([]Warning, error)
}

// Warning describes a problem that needs an operator's attention.
type Warning struct {
	Code string // stable identifier of the problem
	Text string // one sentence stating the problem, its consequence and the remedy
}

// MemberLister is a store that can list its servers.
type MemberLister interface {
	Members(ctx context.Context) ([]Member, error)
}

// Member is a server of a replicated store.
type Member struct {
	Name     string // empty if the member has never started
	Votes    bool
	Responds bool // it answers this client, and has a leader
}

// AbandonmentChecker is a store whose sessions are expired by its clients, so that its keys outlive
// the last agent.
type AbandonmentChecker interface {
	// Abandoned reports whether sessions exist although no client renews any of them.
	Abandoned(ctx context.Context) (bool, error)
}

// Simulated is a store whose records may describe servers that do not exist.
type Simulated interface {
	InMemory()
}
