// Package simulation shows how to test an agent by deterministic simulation. Each seed produces one
// schedule of delays, lost messages, partitions, crashes and pauses, so every failure is
// reproducible.
//
// cluster_test.go runs examples/agent, unchanged, in simulated clusters with node, network, clock
// and store faults. The oracles in package hatest verify that no acknowledged commit is lost and
// that the cluster recovers. A failing run is shrunk to a minimal plan. The -hurry flag enables a
// deliberate bug, in which a new primary accepts clients before synchronous replication is
// configured.
//
//	go test ./examples/simulation -run Clusters
//	go test ./examples/simulation -run Clusters -args -hurry
//	go test ./examples/simulation -run Clusters -v -args -hurry -plan FILE
//
// agent.go is an example without PostgreSQL that uses package dcs/sim. Several hosts run an
// [Agent], one of them at a time issues ticket numbers, and no number may be issued twice. See
// examples/invoices for a smaller example.
//
//	go test ./examples/simulation -run 'Tickets|PlantedBugIsFound' -v
package simulation
