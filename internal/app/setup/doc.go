// Package setup generates the files that the nodes of a new cluster need: a CA, a certificate for
// each node, passwords, and a configuration file for each node.
//
// New writes the files of the first node. NewBundle packs the files of another node into a join
// bundle, and Join installs them there. A node's files are stored in a directory named after its
// configuration file, such as /etc/pghad for /etc/pghad.yaml. Existing files are never overwritten,
// except to renew the node's certificate.
package setup
