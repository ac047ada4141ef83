package setup

import (
	"context"
	"regexp"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/osuser"
)

// This file handles the files that earlier releases have installed on a host.

// conditionFile is the drop-in with which bd004cca blocked a service. RemoveStandIn removes it too.
const conditionFile = "pghad.conf"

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
