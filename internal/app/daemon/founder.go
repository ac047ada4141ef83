package daemon

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/pg/pgctl"
)

// founder is the controller of the bootstrap node, whose Init creates a cluster
// from the data that bootstrap_from names.
type founder struct {
	*pgctl.Controller
	cfg *config.Config
}

// Init implements ha.Starter.
func (f founder) Init(ctx context.Context) error {
	switch f.cfg.BootstrapFrom {
	case config.FromBackup:
		b := f.cfg.Backup
		backup := pgctl.Backup{Target: b.Target, Value: b.Value, Exclusive: b.Exclusive, Timeline: b.Timeline}
		if normal, err := backup.Normalize(); err == nil { // otherwise PostgreSQL may still accept the value
			backup = normal
		}
		backup.Command, backup.RestoreCommand = fillTarget(b.Command, backup.Target, backup.Value), b.RestoreCommand
		return f.Restore(ctx, backup)
	case config.FromExisting:
		return f.Adopt(ctx, existingOf(f.cfg))
	}
	return f.Controller.Init(ctx)
}

// fillTarget tells the command that restores a backup to which moment recovery goes, so that it can choose the backup. An argument for a
// value is left out where there is none.
func fillTarget(command []string, target, value string) []string {
	var filled []string
	for _, argument := range command {
		if value == "" && strings.Contains(argument, "{value}") {
			continue
		}
		filled = append(filled, strings.NewReplacer("{target}", cmp.Or(target, "default"), "{value}", value).Replace(argument))
	}
	return filled
}

func existingOf(cfg *config.Config) pgctl.Existing {
	return pgctl.Existing{ConfigFile: cfg.Existing.ConfigFile}
}

// firstDatabase returns the statements that create the database of an application and the role that owns it.
func firstDatabase(i config.Initdb) func() ([]string, error) {
	if i.Database == "" {
		return nil
	}
	return func() ([]string, error) {
		role := `CREATE ROLE ` + quoteName(i.Role()) + ` LOGIN`
		if i.PasswordFile != "" {
			password, err := config.ReadSecretFile(i.PasswordFile)
			if err != nil {
				return nil, fmt.Errorf("initdb.password_file: %w", err)
			}
			role += ` PASSWORD E'` + strings.NewReplacer(`\`, `\\`, `'`, `''`).Replace(password.Reveal()) + `'`
		}
		return []string{role, `CREATE DATABASE ` + quoteName(i.Database) + ` OWNER ` + quoteName(i.Role())}, nil
	}
}

// quoteName quotes the name of a database or role in SQL.
func quoteName(name string) string { return `"` + strings.ReplaceAll(name, `"`, `""`) + `"` }

// initArgs are the arguments of initdb that make the data of a new cluster.
func initArgs(i config.Initdb) []string {
	checksums := "--data-checksums"
	if !i.DataChecksums {
		checksums = "--no-data-checksums"
	}
	return append([]string{"--encoding=" + i.Encoding, "--locale=" + i.Locale, checksums}, i.Arguments...)
}
