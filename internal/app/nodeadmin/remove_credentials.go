package nodeadmin

import (
	"fmt"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
)

// hostCredentials describes the credentials on the host of a node that is being removed.
type hostCredentials struct {
	node      string
	revocable bool     // the node's certificates are from pghad init
	passwords []string // the shared passwords, by their names in the JSON output
	caKey     bool
	lastCAKey bool     // no remaining node is known to have the CA key
	lenient   []string // the running nodes that cannot enforce a revocation yet
}

// credentialsOf infers a node's credentials from the records, and from the configuration of this host.
// The node must still be in the records, which otherwise do not show whether it is a witness.
func credentialsOf(cfg *config.Config, now stored.Cluster, node string) hostCredentials {
	h := hostCredentials{node: node, revocable: now.Certificates.Exists() || setup.CertificateInUse(cfg) != nil}
	for _, member := range now.Members {
		if clusterstate.CertificateOf(member.Value) != nil {
			h.revocable = true
		} else if member.Name != node {
			h.lenient = append(h.lenient, member.Name)
		}
	}

	// This host knows best about itself. Its agent may be stopped, or from an earlier release.
	caHosts := clusterstate.CAHosts(now)
	if setup.HasCAKey(cfg) {
		caHosts = append(caHosts, cfg.Node)
	}
	remains := func(host string) bool { return host != node && !slices.Contains(now.Removed(), host) }
	h.caKey = slices.Contains(caHosts, node)
	h.lastCAKey = h.caKey && !slices.ContainsFunc(caHosts, remains)

	hasOnlyCertificate := h.revocable && clusterstate.IsWitness(now, node)
	for _, password := range []struct {
		name  string
		known bool
	}{
		{"api", h.revocable || cfg.API.Username != ""},
		{"replication", !hasOnlyCertificate},
		{"application", !hasOnlyCertificate && cfg.Initdb.PasswordFile != ""},
		{"store", cfg.DCS.PasswordFile != "" || cfg.DCS.Password.Reveal() != ""},
	} {
		if password.known {
			h.passwords = append(h.passwords, password.name)
		}
	}
	return h
}

// checkCAKey refuses to remove the node with the only known copy of the CA key.
func (h hostCredentials) checkCAKey() error {
	if !h.lastCAKey {
		return nil
	}
	return task.Refused(fmt.Errorf("cannot remove %s, because it has the only known copy of the CA key, "+
		"which pghad needs to add nodes and renew certificates; nothing was changed; "+
		"copy the directory /etc/pghad/authority to another database server first, "+
		"or specify --abandon-ca-key and then create a new CA with pghad rotate ca", h.node))
}

// report prints the credentials that a removed host still has, and how to change them.
func (h hostCredentials) report(ui task.UI) {
	const manual = "/usr/share/doc/pghad/docs/credentials.md"
	known := strings.Replace(strings.Join(h.passwords, ", "), "api", "API", 1)
	if !h.revocable {
		ui.Sayf("warning: the host of %s keeps its certificates, if any, and these shared passwords: %s; "+
			`unless you erase the host, change them as described under "Rotating credentials" in /usr/share/doc/pghad/SECURITY.md`, h.node, known)
		return
	}
	ui.Sayf("revoked the certificates of %s; to rejoin, it needs a new bundle from pghad bundle", h.node)
	if len(h.lenient) > 0 {
		ui.Sayf("warning: these nodes accept revoked certificates until you upgrade pghad on them: %s", strings.Join(h.lenient, ", "))
	}
	ui.Sayf("warning: the host of %s still knows these shared passwords: %s; the API password gives control of the cluster; "+
		`unless you erase the host, run sudo pghad rotate passwords --ssh, and see "Removed and replaced nodes" in %s`, h.node, known, manual)
	if h.caKey {
		ui.Sayf("warning: the host of %s has the CA key, with which it can issue new certificates; "+
			`delete /etc/pghad/authority there once another node has a copy, or see "Replacing the CA" in %s`, h.node, manual)
	}
}
