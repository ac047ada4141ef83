package conf

import (
	"bytes"
	"cmp"
	"os"
	"path/filepath"

	"github.com/pghad/pghad/internal/certs"
)

// These files in the state directory replace ssl_ca_file and ssl_cert_file once the cluster has
// revoked a certificate.
const (
	restrictedCAFile = "client-ca.crt"
	serverChainFile  = "server-chain.crt"
)

// writeRevocations writes the files with which the server rejects the revoked node certificates, and
// returns the settings that name them. The user argument is the user's configuration.
func (c *Files) writeRevocations(user string) (settings string, _ error) {
	revoked, err := certs.ReadRevocations(c.StateDir)
	if err != nil { // The server must start anyway. The agent restores the file from the store.
		c.Logger.Warn("could not load the revoked certificates", "error", err.Error())
	}
	if len(revoked.Before) == 0 || !c.clientCertificates() {
		return "", nil
	}
	trusted := c.readTLSFile(cmp.Or(c.wanted(caParameter, user), c.TLS.RootCert))
	if len(certs.Parse(trusted)) == 0 {
		return "", nil // PostgreSQL reports the unusable file, and accepts no certificate with it.
	}
	restricted, err := revoked.RestrictCAs(trusted)
	if err != nil {
		return "", err
	}
	settings, err = c.writeTLSFile(caParameter, restrictedCAFile, restricted)
	if err != nil {
		return "", err
	}
	own := c.readTLSFile(c.wanted("ssl_cert_file", user))
	chain := certs.WithIssuer(own, trusted)
	if bytes.Equal(chain, own) {
		return settings, nil
	}
	chainSetting, err := c.writeTLSFile("ssl_cert_file", serverChainFile, chain)
	return settings + chainSetting, err
}

// readTLSFile returns the content of the file that a parameter names, or nil if it cannot be read.
func (c *Files) readTLSFile(path string) []byte {
	if !filepath.IsAbs(path) {
		path = c.dataPath(path)
	}
	content, _ := os.ReadFile(path) //nolint:gosec // the path comes from the user's configuration
	return content
}

// writeTLSFile updates a file in the state directory, and returns the line that sets a parameter to it.
func (c *Files) writeTLSFile(parameter, name string, content []byte) (setting string, _ error) {
	path := filepath.Join(c.StateDir, name)
	if !bytes.Equal(c.readTLSFile(path), content) {
		if err := c.User.WriteFile(path, content); err != nil {
			return "", err
		}
	}
	return Setting{parameter, path}.String(), nil
}
