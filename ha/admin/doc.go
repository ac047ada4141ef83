// Package admin inspects and operates clusters through their store. It needs no node, and links
// neither the daemon nor any store client or database driver.
//
// [Clusters] lists the clusters in a namespace, [Inspect] and [WaitHealthy] report the state of one,
// and [Watch] reports failovers and other changes in all of them. They can share one store client for
// hundreds of clusters; see docs/fleets.md. To test such a tool without a network, use a Fixture of
// ha/hatest:
//
//	f := hatest.NewFixture(hatest.FixtureConfig{})
//	target := admin.Target{Store: f.Store.Client("tool"), Cluster: "fixture", Clock: f.Clock}
//
// An [Operator] changes a cluster: switchover, failover, maintenance mode, configuration changes and
// node removal. It writes a request to the store and watches how the nodes respond.
package admin
