package operation

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
)

// RevokeCertificates revokes all certificates that pghad init and pghad bundle have issued to a node
// so far. The node then needs a new join bundle.
//
// It returns ErrRefused if the node is running, or if a running node uses one of its certificates.
func (c *Client) RevokeCertificates(ctx context.Context, node string) error {
	var before time.Time // It is chosen once, so that a retry recognizes its own write.
	err := c.Commit(ctx, Write{What: "revoke the certificates of " + node, Plan: func(now stored.Cluster) (dcs.Txn, error) {
		if why := notRevocable(now, node); why != "" {
			return dcs.Txn{}, fmt.Errorf("revocation %w: %s", ErrRefused, why)
		}
		value := now.Certificates.Value
		revoked := certs.Revocations{Before: value.RevokedBefore}
		if before.IsZero() { // This includes a bundle that was created a moment ago.
			before = revoked.NextIssue(node, c.cfg.Wall()).Add(time.Second)
		}
		if !revoked.Before[node].Before(before) {
			return dcs.Txn{}, nil
		}
		value.Format = stored.Format
		value.RevokedBefore = revoked.Merge(map[string]time.Time{node: before}).Before
		keys := c.cfg.Keys
		return dcs.Txn{
			If:   []dcs.Guard{{Key: keys.Member(node), Absent: true}, {Key: keys.Alive(node), Absent: true}, now.Certificates.Guard(keys.Certificates())},
			Then: []dcs.Op{{Key: keys.Certificates(), Value: stored.Encode(value)}},
		}, nil
	}})
	if err == nil {
		c.cfg.Logger.InfoContext(ctx, "certificates revoked", "node", node)
	}
	return err
}

// notRevocable explains why the certificates of a node cannot be revoked now, or returns "".
func notRevocable(now stored.Cluster, node string) string {
	if err := record.ValidName("node", node); err != nil {
		return err.Error()
	}
	_, present := now.Member(node)
	users := clusterstate.CertificateUsers(now, node)
	switch {
	case present || slices.Contains(now.Alive, node):
		return node + " is running"
	case len(users) > 0:
		return fmt.Sprintf("the certificate of %s is in use by %s; install a bundle from pghad bundle there", node, strings.Join(users, ", "))
	case now.CertificatesErr != nil:
		return now.CertificatesErr.Error()
	}
	return ""
}
