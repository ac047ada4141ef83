package stored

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
