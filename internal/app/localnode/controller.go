package localnode

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/replace/journal"
	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/pgquote"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// ControllerConfig returns the configuration of the node's PostgreSQL controller. Unless binDir is
// empty, it overrides postgres.bin_dir.
func ControllerConfig(cfg *config.Config, at Address, binDir string, logger *slog.Logger) pgctl.Config {
	p := cfg.Postgres
	rejoin := pgctl.RejoinPolicy{
		Attempts: p.Rejoin.Attempts,
		Within:   p.Rejoin.Within,
		Then:     pgctl.RejoinThen(p.Rejoin.Then),
	}
	return pgctl.Config{
		BinDir:              cmp.Or(binDir, p.BinDir),
		DataDir:             p.DataDir,
		StateDir:            p.StateDir,
		SocketDir:           p.SocketDir,
		ListenHost:          strings.Join(at.Listen, ","),
		Port:                p.Port,
		Name:                cfg.Node,
		User:                p.OSUser,
		Superuser:           p.Superuser,
		Database:            p.Database,
		ReplicationUser:     p.Replication.User,
		ReplicationPassword: p.Replication.Password.Reveal(),
		WitnessUser:         witnessUser(cfg),
		LimitReplication:    p.Replication.LimitByHBA,
		UnmanagedRole:       !p.Replication.ManageRole,
		SSLMode:             p.Replication.SSLMode,
		SSLRootCert:         p.Replication.SSLRootCert,
		SSLCert:             p.Replication.SSLCert,
		SSLKey:              p.Replication.SSLKey,
		RequireSSL:          p.Replication.Encrypted(),
		Parameters:          p.Parameters,
		Defaults:            p.FittedDefaults(),
		ExtraSocketDirs:     p.ExtraSocketDirs,
		HBA:                 p.HBA,
		Ident:               p.Ident,
		MonitorUser:         p.MonitorUser,
		SelfCheckTimeout:    p.SelfCheckTimeout,
		StreamTimeout:       cfg.Timing.ElectionTimeout * 4 / 5,
		MemberSlotsTTL:      p.MemberSlotsTTL,
		Archive:             ArchiveOf(cfg),
		UnusedTimeline:      func(timeline pg.Timeline) bool { return isUnusedTimeline(cfg, timeline) },
		NoCommitModule:      !p.ProtectCommits,
		CloneCommand:        p.CloneCommand,
		Rejoin:              rejoin,
		InitArgs:            initArgs(cfg.Initdb),
		InitSQL:             InitialDatabaseSQL(cfg.Initdb),
		Commands:            commandsOf(cfg),
		Guard:               guardOf(cfg),
		NoGuard:             cfg.Guard.Use == config.GuardNever,
		Logger:              logger,
		// Fence restarts the standby after ten times this duration without progress. That time must
		// fit into one election attempt (ElectionTimeout).
		FencePatience: min(200*time.Millisecond, cfg.Timing.ElectionTimeout/30),
	}
}

// LocalServer returns the controller configuration for a check that contacts no other node.
func LocalServer(cfg *config.Config) pgctl.Config {
	server := ControllerConfig(cfg, Address{Listen: []string{"localhost"}, Host: "localhost"}, "", slog.New(slog.DiscardHandler))
	server.ReplicationPassword = "none"
	return server
}

// HasGuard reports whether PostgreSQL runs with a guard.
func HasGuard(cfg *config.Config) bool {
	return cfg.Guard.Use != config.GuardNever && runtime.GOOS == "linux" && !cfg.Witness.Enabled
}

// guardOf returns the configuration of the guard, or nil if the user has left it to the defaults.
func guardOf(cfg *config.Config) *pgctl.Guard {
	g := cfg.Guard
	if g.Use == config.GuardAuto && g.Program == "" && g.Watchdog == "" {
		return nil
	}
	return &pgctl.Guard{Program: g.Program, Watchdog: g.Watchdog, WatchdogTimeout: g.WatchdogTimeout}
}

// commandsOf returns the commands that control PostgreSQL through a service manager, or nil if none
// are configured.
func commandsOf(cfg *config.Config) *pgctl.Commands {
	c := cfg.Postgres.Commands
	if !c.Used() {
		return nil
	}
	return &pgctl.Commands{Start: c.Start, Stop: c.Stop, Status: c.Status, Timeout: c.Timeout}
}

// witnessUser returns the value of pgctl.Config.WitnessUser. That role logs in with a certificate
// alone, so it exists only if the cluster has its own CA. Another CA might issue the name to
// anyone.
func witnessUser(cfg *config.Config) string {
	if r := cfg.Postgres.Replication; r.Encrypted() && slices.ContainsFunc(CertificatesIn(r.SSLCert), certs.FromInit) {
		return certs.WitnessName
	}
	return ""
}

// CertificatesIn returns the certificates in a PEM file. It skips an unreadable file; the code that
// loads it reports the error.
func CertificatesIn(path string) []*x509.Certificate {
	text, _ := os.ReadFile(path) //nolint:gosec // the path comes from the configuration
	return certs.Parse(text)
}

// InitialDatabaseSQL returns a function that builds the SQL to create the application database and
// its owner. It returns nil if initdb.database is not set.
func InitialDatabaseSQL(i config.Initdb) func() ([]string, error) {
	if i.Database == "" {
		return nil
	}
	return func() ([]string, error) {
		role := `CREATE ROLE ` + pgquote.Identifier(i.Role()) + ` LOGIN`
		if i.PasswordFile != "" {
			password, err := config.ReadSecretFile(i.PasswordFile)
			if err != nil {
				return nil, fmt.Errorf("initdb.password_file: %w", err)
			}
			role += ` PASSWORD E'` + strings.NewReplacer(`\`, `\\`, `'`, `''`).Replace(password.Reveal()) + `'`
		}
		return []string{role, `CREATE DATABASE ` + pgquote.Identifier(i.Database) + ` OWNER ` + pgquote.Identifier(i.Role())}, nil
	}
}

// initArgs returns the initdb arguments for a new cluster.
func initArgs(i config.Initdb) []string {
	args := []string{"--encoding=" + i.Encoding}
	if i.Locale != "" {
		args = append(args, "--locale="+i.Locale)
	}
	if !i.DataChecksums {
		args = append(args, "--no-data-checksums")
	}
	return append(args, i.Arguments...)
}

// WitnessConfig returns the configuration of a witness's controller.
func WitnessConfig(cfg *config.Config, at Address, logger *slog.Logger) pgctl.WitnessConfig {
	server := ControllerConfig(cfg, at, "", logger)
	cert, key := WitnessCertificate(server.Parameters)
	var clientCA, witness string
	if server.RequireSSL && server.SSLCert != "" && cert != "" { // as on a database server
		clientCA = server.SSLRootCert
		witness = server.WitnessUser
		if own := server.Parameters["ssl_ca_file"]; len(CertificatesIn(own)) > 0 { // It may exist only on the servers.
			clientCA = own
		}
	}
	return pgctl.WitnessConfig{
		ClientCA:            clientCA,
		WitnessUser:         witness,
		Dir:                 journal.WitnessDir(cfg),
		StateDir:            server.StateDir,
		ListenHost:          server.ListenHost,
		Port:                server.Port,
		User:                server.User,
		Database:            server.Database,
		ReplicationUser:     server.ReplicationUser,
		ReplicationPassword: server.ReplicationPassword,
		SSLMode:             server.SSLMode,
		SSLRootCert:         server.SSLRootCert,
		SSLCert:             server.SSLCert,
		SSLKey:              server.SSLKey,
		ServerCert:          cert,
		ServerKey:           key,
		MaxWALSize:          MaxWitnessWAL(cfg),
		StreamTimeout:       server.StreamTimeout,
		Logger:              logger,
	}
}

// MaxWitnessWAL returns the value of pgctl.WitnessConfig.MaxWALSize.
func MaxWitnessWAL(cfg *config.Config) uint64 {
	return uint64(cfg.Witness.MaxWALSize) //nolint:gosec // validated not to be negative
}

// WitnessCertificate returns the files with which a witness identifies itself to the other nodes.
// They are the ones that PostgreSQL would use with the same parameters.
func WitnessCertificate(parameters map[string]string) (cert, key string) {
	for name, value := range parameters {
		switch strings.ToLower(name) {
		case "ssl_cert_file":
			cert = value
		case "ssl_key_file":
			key = value
		}
	}
	return cert, key
}

// CurrentControllerConfig returns the controller configuration with the cluster-wide settings.
func CurrentControllerConfig(ctx context.Context, cfg *config.Config, store dcs.Store) (pgctl.Config, error) {
	at, err := AddressOf(ctx, cfg)
	if err != nil {
		return pgctl.Config{}, err
	}
	logger := slog.New(slog.DiscardHandler)
	start := ChooseConfig(ctx, cfg, store, logger)
	if start.Problem != "" {
		return pgctl.Config{}, errors.New("this node has rejected the cluster-wide configuration: " + start.Problem)
	}
	return ControllerConfig(start.Config, at, "", logger), nil
}
