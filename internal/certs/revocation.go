package certs

import (
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/big"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"
)

// Certificates are revoked by node and issue time: all certificates of a node from before a given
// time are invalid. A CRL would not do. It needs the CA key, which only one host has, and the serial
// numbers, which earlier releases did not record.

// Identity is the node that a certificate from pghad init belongs to, and its issue time.
type Identity struct {
	Cluster string
	Node    string
	// Issued is in whole seconds. It is zero for a certificate from an earlier release.
	Issued time.Time
}

// FirstIssue is the earliest issue time that an Identity can have, apart from zero.
var FirstIssue = time.Date(2025, time.January, 1, 0, 0, 0, 0, time.UTC)

// A serial number consists of the issue time and randomBits. Earlier releases used random numbers,
// which are longer than maxSerialBits.
const (
	randomBits    = 64
	maxSerialBits = randomBits + 38 // until the year 9999
)

// Label writes the identity to the subject and the serial number of a template. The issue time is in
// both, because OpenSSL can reject only subjects, and pg_stat_ssl truncates them.
func (id Identity) Label(template *x509.Certificate, commonName string) (err error) {
	var random [randomBits / 8]byte
	_, _ = rand.Read(random[:]) // It never fails.
	seconds := big.NewInt(id.Issued.Unix())
	template.SerialNumber = seconds.Lsh(seconds, randomBits).Or(seconds, new(big.Int).SetUint64(binary.BigEndian.Uint64(random[:])))

	subject := append(subjectPrefix(id.Cluster, id.Node, timeFields(id.Issued)...), attribute(oidCommonName, commonName))
	template.RawSubject, err = asn1.Marshal(subject)
	return err
}

// IdentityOf returns the identity of a node certificate. It returns false for any other certificate.
func IdentityOf(cert *x509.Certificate) (Identity, bool) {
	subject := cert.Subject
	if !FromInit(cert) || cert.IsCA || len(subject.Organization) == 0 || len(subject.OrganizationalUnit) == 0 {
		return Identity{}, false
	}
	return Identity{subject.Organization[0], subject.OrganizationalUnit[0], issueTime(cert.SerialNumber)}, true
}

func issueTime(serial *big.Int) time.Time {
	if serial.BitLen() > maxSerialBits {
		return time.Time{}
	}
	return time.Unix(new(big.Int).Rsh(serial, randomBits).Int64(), 0).UTC()
}

// Revocations lists the revoked node certificates of a cluster. Its JSON format is stable.
type Revocations struct {
	Cluster string `json:"cluster"`
	// Before holds, for each node, the issue time from which its certificates are valid. A node of the
	// other site appears as CLUSTER/NODE.
	Before map[string]time.Time `json:"before"`
}

// owner returns the cluster and the node of a key of r.Before.
func (r Revocations) owner(key string) (cluster, node string) {
	if cluster, node, isForeign := strings.Cut(key, "/"); isForeign {
		return cluster, node
	}
	return r.Cluster, key
}

// Own returns the entries of r.Before for the nodes of r.Cluster.
func (r Revocations) Own() map[string]time.Time {
	own := maps.Clone(r.Before)
	maps.DeleteFunc(own, func(key string, _ time.Time) bool { return strings.Contains(key, "/") })
	return own
}

// MergeSite is like Merge for the revocations of another cluster, which decides only about its own nodes.
func (r Revocations) MergeSite(other Revocations) Revocations {
	qualified := map[string]time.Time{}
	for node, at := range other.Own() {
		qualified[other.Cluster+"/"+node] = at
	}
	return r.Merge(qualified)
}

// Covers reports whether the certificate with the given identity is revoked.
func (r Revocations) Covers(id Identity) bool {
	key := id.Node
	if id.Cluster != r.Cluster {
		key = id.Cluster + "/" + id.Node
	}
	return id.Issued.Before(r.Before[key])
}

// Revokes reports whether a certificate is revoked.
func (r Revocations) Revokes(cert *x509.Certificate) bool {
	id, isNode := IdentityOf(cert)
	return isNode && r.Covers(id)
}

// Merge returns the union of r and the times in before. It changes neither.
func (r Revocations) Merge(before map[string]time.Time) Revocations {
	merged := Revocations{Cluster: r.Cluster, Before: map[string]time.Time{}}
	for _, times := range []map[string]time.Time{r.Before, before} {
		for node, at := range times {
			if at.After(merged.Before[node]) {
				merged.Before[node] = at.UTC()
			}
		}
	}
	return merged
}

// NextIssue returns the issue time for a new certificate of a node. It is later than that of the
// certificate in use, and not revoked, even if the clocks of the hosts differ.
func (r Revocations) NextIssue(node string, now time.Time) time.Time {
	next := now
	for _, earliest := range []time.Time{FirstIssue, r.Before[node].Add(time.Second)} {
		if next.Before(earliest) {
			next = earliest
		}
	}
	return next.UTC().Truncate(time.Second)
}

// maxSessionSubject is the length to which PostgreSQL truncates pg_stat_ssl.client_dn.
const maxSessionSubject = 63

// IsSessionOf reports whether client_dn in pg_stat_ssl may belong to a certificate of the node with
// the given key in r.Before.
func (r Revocations) IsSessionOf(key, subject string) bool {
	cluster, node := r.owner(key)
	prefix := "/O=" + cluster + "/OU=" + node + "/"
	return strings.HasPrefix(subject, prefix[:min(len(prefix), maxSessionSubject)])
}

// RevokesSession is like Revokes for client_dn and client_serial in pg_stat_ssl.
func (r Revocations) RevokesSession(subject, serial string) bool {
	number, valid := new(big.Int).SetString(serial, 10)
	if !valid {
		return false
	}
	for node, before := range r.Before {
		if r.IsSessionOf(node, subject) && issueTime(number).Before(before) {
			return true
		}
	}
	return false
}

// ErrRevoked is the reason that a server gives to a client with a revoked certificate.
var ErrRevoked = errors.New("the node certificate was revoked, because its node was removed or uses a newer one; " +
	"to rejoin, create a bundle with pghad bundle on the CA host, and install it with pghad join")

// RevocationsPath returns the file in which an agent saves the revocations that it knows. All servers
// of the node read it, so they also enforce the revocations while the store is unavailable.
func RevocationsPath(stateDir string) string {
	return filepath.Join(stateDir, "revoked-certificates.json")
}

// ReadRevocations reads the file in a state directory. A missing file revokes nothing.
func ReadRevocations(stateDir string) (Revocations, error) {
	if stateDir == "" {
		return Revocations{}, nil
	}
	data, err := os.ReadFile(RevocationsPath(stateDir))
	if errors.Is(err, fs.ErrNotExist) {
		return Revocations{}, nil
	}
	var saved Revocations
	if err == nil {
		err = json.Unmarshal(data, &saved)
	}
	if err != nil {
		return Revocations{}, fmt.Errorf("could not read %s: %w", RevocationsPath(stateDir), err)
	}
	return saved, nil
}

// cacheLifetime limits how often a RevocationCache reads its file.
const cacheLifetime = time.Second

// RevocationCache follows the file in a state directory. It is safe for concurrent use.
type RevocationCache struct {
	StateDir string

	mu      sync.Mutex // protects the fields below
	revoked Revocations
	readAt  time.Time
}

// Revokes reports whether a certificate is revoked. An unreadable file leaves the previous list in effect.
func (c *RevocationCache) Revokes(cert *x509.Certificate) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.readAt) >= cacheLifetime {
		c.readAt = time.Now()
		if saved, err := ReadRevocations(c.StateDir); err == nil {
			c.revoked = saved
		}
	}
	return c.revoked.Revokes(cert)
}

var (
	oidCommonName         = asn1.ObjectIdentifier{2, 5, 4, 3}
	oidOrganization       = asn1.ObjectIdentifier{2, 5, 4, 10}
	oidOrganizationalUnit = asn1.ObjectIdentifier{2, 5, 4, 11}
)

func attribute(kind asn1.ObjectIdentifier, value string) pkix.RelativeDistinguishedNameSET {
	return pkix.RelativeDistinguishedNameSET{{Type: kind, Value: value}}
}

// subjectPrefix returns the start of a node's subject. Each field of the issue time is an attribute
// of its own, so that a few prefixes describe all earlier times.
func subjectPrefix(cluster, node string, fields ...int) pkix.RDNSequence {
	subject := pkix.RDNSequence{attribute(oidOrganization, cluster), attribute(oidOrganizationalUnit, node)}
	for _, field := range fields {
		subject = append(subject, attribute(oidOrganizationalUnit, fmt.Sprintf("%02d", field)))
	}
	return subject
}

func timeFields(t time.Time) []int {
	t = t.UTC()
	return []int{t.Year(), int(t.Month()), t.Day(), t.Hour(), t.Minute(), t.Second()}
}
