package daemon

import (
	"crypto/x509"
	"fmt"
	"os"
	"slices"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/pg/pgctl"
)

// certificatesIn skips an unreadable file; the code that loads it reports the error.
func certificatesIn(path string) []*x509.Certificate {
	text, _ := os.ReadFile(path) //nolint:gosec // the path comes from the configuration
	return certs.Parse(text)
}

// witnessUser returns the value of pgctl.Config.WitnessUser. That role logs in with a certificate
// alone, so it exists only if the cluster has its own CA. Another CA might issue the name to anyone.
func witnessUser(cfg *config.Config) string {
	if r := cfg.Postgres.Replication; r.Encrypted() && slices.ContainsFunc(certificatesIn(r.SSLCert), certs.FromInit) {
		return certs.WitnessName
	}
	return ""
}

// privilegeWarnings reports credentials that open more than they need to.
func privilegeWarnings(cfg *config.Config, server pgctl.Config, hasWitness bool) (warnings []config.Problem) {
	const procedure = `see "Restricting an existing witness" in /usr/share/doc/pghad/docs/upgrading-from-prerelease.md`
	r := cfg.Postgres.Replication
	if (hasWitness || cfg.Witness.Enabled) && slices.ContainsFunc(certificatesIn(r.SSLRootCert), certs.PredatesWitnessName) {
		warnings = append(warnings, cfg.Remark("postgres.replication.sslrootcert", "contains a CA from a version of pghad whose witness certificates log in as the superuser; "+
			"a witness's old certificate works until the CA is replaced, so run pghad rotate ca and then change the passwords; "+procedure))
	}
	if cfg.Witness.Enabled {
		if server.WitnessUser != "" && (!r.Password.IsZero() || cfg.Initdb.PasswordFile != "") {
			warnings = append(warnings, cfg.Remark("witness.enabled", "this witness has the replication password or the application's password, and needs neither; "+procedure))
		}
		return warnings
	}
	open, ignored := pgctl.CheckReplicationRules(server)
	for _, rule := range open {
		warnings = append(warnings, cfg.Remark("postgres.hba", fmt.Sprintf("the rule %q admits the replication role without a certificate; "+
			"remove it, or use hostssl with clientcert=verify-ca", rule)))
	}
	for _, rule := range ignored {
		warnings = append(warnings, cfg.Remark("postgres.hba", fmt.Sprintf("the rule %q has no effect for the replication role; "+
			"give that client its own role, or move the rule to the top of the list", rule)))
	}
	return warnings
}
