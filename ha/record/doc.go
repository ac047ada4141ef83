// Package record defines the location of a cluster in the store, and the values from its records
// that appear in the APIs of other packages.
//
// [NewKeys] returns the [Keys] that all pieces of a node share. [Cluster] is the input of a failover
// policy. In JSON, an LSN is a string, and a duration includes its unit.
package record
