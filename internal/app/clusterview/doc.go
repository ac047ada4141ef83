// Package clusterview presents the results of package inspect as text, for the command line and the
// demo. It also has the checks that depend on a node's configuration file: those of the embedded
// etcd, the local disks and the agent's permissions.
package clusterview
