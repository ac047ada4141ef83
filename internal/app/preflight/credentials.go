package preflight

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/redact"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// privilegeWarnings reports credentials that open more than they need to.
func privilegeWarnings(cfg *config.Config, server pgctl.Config, hasWitness bool) (warnings []config.Problem) {
	const procedure = `see "Restricting an existing witness" in /usr/share/doc/pghad/docs/runbooks.md`
	r := cfg.Postgres.Replication
	usesWitness := hasWitness || cfg.Witness.Enabled
	if usesWitness && slices.ContainsFunc(localnode.CertificatesIn(r.SSLRootCert), certs.PredatesWitnessName) {
		warnings = append(warnings, cfg.Remark("postgres.replication.sslrootcert", "contains a CA from a version of pghad whose witness certificates log in as the superuser; "+
			"a witness's old certificate works until the CA is replaced, so run pghad rotate ca and then change the passwords; "+procedure))
	}
	if cfg.Witness.Enabled {
		if server.WitnessUser != "" && (!r.Password.IsZero() || cfg.Initdb.PasswordFile != "") {
			warnings = append(warnings, cfg.Remark("witness.enabled", "this witness has the replication password or the application's password, and needs neither; "+procedure))
		}
		return warnings
	}
	open, ignored := pgctl.Inspect(server).CheckReplicationRules()
	for _, rule := range open {
		warnings = append(warnings, cfg.Remark("postgres.hba", fmt.Sprintf("the rule %q admits the replication role without a certificate; "+
			"remove it, or use hostssl with clientcert=verify-ca", redact.Rule(rule))))
	}
	for _, rule := range ignored {
		warnings = append(warnings, cfg.Remark("postgres.hba", fmt.Sprintf("the rule %q has no effect for the replication role; "+
			"give that client its own role, or move the rule to the top of the list", redact.Rule(rule))))
	}
	return warnings
}

// passwordFileWarnings warns about world-readable files with secrets and about passwords with
// surrounding whitespace.
func passwordFileWarnings(cfg *config.Config) []config.Problem {
	var warnings []config.Problem
	if key := cfg.SecretKeyInFile(); key != "" && isWorldReadable(cfg.File()) {
		warnings = append(warnings, cfg.Remark(key, "may contain a credential, and the file is world-readable; give the file the group of pghad's user, and mode 0640"))
	}
	for _, file := range []struct {
		key, path string
		secret    config.Secret
	}{
		{"dcs.password_file", cfg.DCS.PasswordFile, cfg.DCS.Password},
		{"postgres.replication.password_file", cfg.Postgres.Replication.PasswordFile, cfg.Postgres.Replication.Password},
		{"api.password_file", cfg.API.PasswordFile, cfg.API.Password},
	} {
		if file.path == "" {
			continue
		}
		if isWorldReadable(file.path) {
			warnings = append(warnings, cfg.Remark(file.key, fmt.Sprintf("%s is world-readable; remove that permission with chmod o-r", file.path)))
		}
		if text := file.secret.Reveal(); strings.TrimSpace(text) != text {
			warnings = append(warnings, cfg.Remark(file.key, fmt.Sprintf("the password in %s begins or ends with a space, which counts as part of the password; remove the space if it is unintended", file.path)))
		}
	}
	return warnings
}

func isWorldReadable(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().IsRegular() && info.Mode().Perm()&0o004 != 0
}

// PasswordWarnings warns if the application's role does not have the password that pghad dsn
// prints, as after a recovery onto a new cluster. It returns an error if the local server cannot be
// asked.
func PasswordWarnings(ctx context.Context, cfg *config.Config) ([]string, error) {
	role := cfg.Initdb.Role()
	file := cfg.Initdb.PasswordFile
	if role == "" || file == "" || cfg.Postgres.DataDir == "" {
		return nil, nil
	}
	password, err := config.ReadSecretFile(file)
	if err == nil {
		err = pgctl.Inspect(localnode.LocalServer(cfg)).CheckPassword(ctx, role, password.Reveal())
	}
	if !errors.Is(err, pg.ErrPassword) {
		return nil, err
	}
	return []string{fmt.Sprintf("role %s does not have the password in %s, so the URL from pghad dsn does not work; "+
		`see "The application's password" in /usr/share/doc/pghad/docs/credentials.md`, role, file)}, nil
}
