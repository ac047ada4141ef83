package daemon

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/warn"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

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
		err = pgctl.CheckPassword(ctx, localServer(cfg), role, password.Reveal())
	}
	if !errors.Is(err, pg.ErrPassword) {
		return nil, err
	}
	return []string{fmt.Sprintf("role %s does not have the password in %s, so the URL from pghad dsn does not work; "+
		`see "The application's password" in /usr/share/doc/pghad/docs/credentials.md`, role, file)}, nil
}

// watchPassword returns the fetch function of a warningSource. The check starts processes, so it is
// rarely repeated while it passes, and the first one is left until the node has started.
func watchPassword(current func() *config.Config) func(context.Context) ([]pg.Warning, error) {
	const interval = 10 * time.Minute
	due := time.Now().Add(10 * time.Second)
	return func(ctx context.Context) ([]pg.Warning, error) {
		if time.Now().Before(due) {
			return nil, nil
		}
		warnings, err := PasswordWarnings(ctx, current())
		if err == nil && len(warnings) == 0 {
			due = time.Now().Add(interval)
		}
		return warn.AppPassword.Each(warnings...), err
	}
}
