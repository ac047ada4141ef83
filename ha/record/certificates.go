package record

import "time"

// Certificates is the value of `certificates`. It exists only in clusters from pghad init.
type Certificates struct {
	Format int `json:"format"`
	// RevokedBefore holds, for each node, the issue time from which its certificates are valid. The
	// times never decrease.
	RevokedBefore map[string]time.Time `json:"revoked_before,omitempty"`
	// CAHosts lists the nodes that had the CA key when they last ran, sorted.
	CAHosts []string `json:"ca_hosts,omitempty"`
}

// NodeCertificate describes the certificate from pghad init that a node uses for new connections.
type NodeCertificate struct {
	Node   string    `json:"node"`             // the node that it was issued to
	Issued time.Time `json:"issued,omitzero"`  // zero if an earlier release has issued it
	CAKey  bool      `json:"ca_key,omitempty"` // the host also has the CA key
}
