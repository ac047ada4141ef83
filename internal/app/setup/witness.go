package setup

import (
	"context"
	"maps"
	"regexp"
	"slices"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/osuser"
)

// serverSecrets lists the files that would let a witness open SQL sessions.
var serverSecrets = []string{databasePassword, replicationPassword}

// forWitness returns the bundle without the secrets and settings that only a database server needs.
func (b Bundle) forWitness() Bundle {
	b.Files = maps.Clone(b.Files)
	b.Modified = maps.Clone(b.Modified)
	b.Needs = Needs{}
	for _, name := range serverSecrets {
		delete(b.Files, name)
		delete(b.Modified, name)
	}
	b.Settings = slices.DeleteFunc(slices.Clone(b.Settings), func(s config.Setting) bool { return !s.AppliesToWitness() })
	return b
}

// needsPassword reports whether a running witness still has a certificate from an earlier version,
// with which it logs in as the replication role.
func (i *Issuer) needsPassword(ctx context.Context, witness Node) (bool, error) {
	found, err := i.place.probe(ctx, endpointsOf(i.cfg, witness, false)[0])
	return err == nil && found.cert.Subject.CommonName != certs.WitnessName, err
}

// removeServerSecrets deletes the passwords that a witness has received from an earlier version,
// once its certificate makes them unnecessary.
func (p Place) removeServerSecrets(done *Joined) error {
	text, _, err := p.read(certFile)
	if found := readCertificates(text); err != nil || len(found) == 0 || found[0].Subject.CommonName != certs.WitnessName {
		return err
	}
	for _, name := range serverSecrets {
		path := p.path(name)
		if content, _, err := p.read(name); err != nil {
			return err
		} else if content == "" {
			continue
		}
		reference := regexp.MustCompile(`(?m)^ +password_file: .*/` + name + `\b.*\n`)
		if err := p.editConfig(func(text string) string { return reference.ReplaceAllString(text, "") }); err != nil {
			return err
		}
		cfg, err := config.Load(config.Options{File: p.File, Client: true})
		if err != nil {
			return err
		}
		if cfg.Postgres.Replication.PasswordFile == path || cfg.Initdb.PasswordFile == path {
			continue // The file has an unusual layout. pghad check asks for the change.
		}
		if err := osuser.AsRoot(func() error { return durable.Remove(path) }); err != nil {
			return err
		}
		done.Removed = append(done.Removed, name)
	}
	return nil
}
