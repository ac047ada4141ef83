package clusterstate

import (
	"maps"
	"slices"
	"time"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/stored"
)

// removalGrace is the time after a removal at which the agents revoke the node's certificates. pghad
// remove normally does that earlier, as its last step, because it may itself use the node's
// certificate. The agents cover interrupted commands, earlier releases and other programs.
const removalGrace = 10 * time.Minute

// CertificateOf returns the certificate that a running node has published, or nil.
func CertificateOf(m stored.Member) *record.NodeCertificate {
	if m.Config == nil {
		return nil
	}
	return m.Config.Certificate
}

// CertificateUsers returns the running nodes that use a certificate that was issued to a node.
func CertificateUsers(now stored.Cluster, node string) (users []string) {
	for _, h := range now.Members {
		if c := CertificateOf(h.Value); c != nil && c.Node == node {
			users = append(users, h.Name)
		}
	}
	return users
}

// Revocations returns the known revocations, those in the store, and those that are due at the given
// time. A certificate is due when its node was removed, or once its successor is in use.
func Revocations(now stored.Cluster, known certs.Revocations, at time.Time) certs.Revocations {
	due := map[string]time.Time{}
	for _, node := range now.Removed() {
		if removed, ok := now.RemovedAt[node]; ok && at.Sub(removed) >= removalGrace {
			due[node] = removed.Truncate(time.Second).Add(time.Second)
		}
	}
	// The oldest certificate that a running node uses stays valid, whichever node that is.
	oldestInUse := map[string]time.Time{}
	for _, h := range now.Members {
		c := CertificateOf(h.Value)
		if c == nil {
			continue
		}
		if oldest, seen := oldestInUse[c.Node]; !seen || c.Issued.Before(oldest) {
			oldestInUse[c.Node] = c.Issued
		}
	}
	maps.Copy(due, oldestInUse)
	return known.Merge(now.Certificates.Value.RevokedBefore).Merge(due)
}

// CAHosts returns the nodes that are known to have the CA key, sorted. A node that is down counts as
// it did when it last ran.
func CAHosts(now stored.Cluster) (hosts []string) {
	for _, node := range now.Certificates.Value.CAHosts {
		if m, _ := now.Member(node); CertificateOf(m) == nil {
			hosts = append(hosts, node)
		}
	}
	for _, h := range now.Members {
		if c := CertificateOf(h.Value); c != nil && c.CAKey {
			hosts = append(hosts, h.Name)
		}
	}
	slices.Sort(hosts)
	return hosts
}
