package handover

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/osuser"
	"github.com/pghad/pghad/internal/pgquote"
	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/process"
)

// Host performs the effects of a handover on systemd and the server. Tests replace it.
type Host interface {
	Systemctl(ctx context.Context, args ...string) error
	WriteSystemFile(path, content string) error
	RemoveSystemFile(path string) error
	StartService(ctx context.Context, s setup.Service, dataDir string) error
	StartDependents(ctx context.Context, s setup.Service) error

	// Running reports whether a server runs on a data directory, and Ready whether that server is a
	// primary that accepts connections.
	Running(dataDir string) (bool, error)
	Ready(dataDir string) bool
	StopServer(ctx context.Context, dataDir string, report func(line string)) error
	Execute(ctx context.Context, login Login, statements string) error
}

// System is the real Host.
type System struct{ setup.Place }

// RemoveSystemFile removes a file that belongs to root.
func (System) RemoveSystemFile(path string) error {
	return osuser.AsRoot(func() error { return os.Remove(path) })
}

// Running implements Host.
func (System) Running(dataDir string) (bool, error) {
	pid, err := process.Running(dataDir)
	return pid != 0, err
}

// Ready implements Host.
func (System) Ready(dataDir string) bool {
	file, running := RunningServer(dataDir)
	return running && file.Status == "ready"
}

// StopServer implements Host.
func (System) StopServer(ctx context.Context, dataDir string, report func(line string)) error {
	return setup.StopServer(ctx, dataDir, report)
}

// Execute runs statements that return no rows.
func (System) Execute(ctx context.Context, login Login, statements string) error {
	conn, err := login.connect(ctx)
	if err != nil {
		return err
	}
	defer conn.Close(ctx) //nolint:errcheck // the result is known
	_, err = client.Query(ctx, conn, statements)
	return err
}

// WithStore calls use with the node's configuration and a client of its store.
func (s System) WithStore(ctx context.Context, use func(*config.Config, dcs.Store) error) error {
	cfg, err := config.Load(config.Options{File: s.File})
	if err != nil {
		return err
	}
	store, err := stores.Open(ctx, cfg, slog.New(slog.DiscardHandler))
	if err != nil {
		return err
	}
	defer store.Close() //nolint:errcheck // the result no longer depends on the store
	return use(cfg, store)
}

// Superuser is the name of the role and of the database that every node of pghad init uses.
const Superuser = "postgres"

// RunningServer returns the postmaster.pid of the server that is running on a data directory. It
// returns false if there is none, or if the server has not finished writing that file.
func RunningServer(dataDir string) (datadir.PidFile, bool) {
	file, err := datadir.ReadPidFile(dataDir)
	if err != nil || file.Status == "" {
		return file, false
	}
	// An error counts as running: a process with another group exists, but cannot be inspected.
	pid, err := process.Running(dataDir)
	return file, pid != 0 || err != nil
}

// Login identifies a session of the superuser. User and Database default to Superuser.
type Login struct{ DataDir, User, Database string }

// connect logs in on the server's socket, as sudo -u postgres psql would.
func (l Login) connect(ctx context.Context) (*pgconn.PgConn, error) {
	file, running := RunningServer(l.DataDir)
	if !running {
		return nil, errors.New("PostgreSQL is not running in " + l.DataDir)
	}
	conninfo := []string{
		"host=" + pgquote.Conninfo(file.SocketDir),
		"port=" + strconv.Itoa(file.Port),
		"user=" + pgquote.Conninfo(cmp.Or(l.User, Superuser)),
		"dbname=" + pgquote.Conninfo(cmp.Or(l.Database, Superuser)),
		"passfile=" + pgquote.Conninfo(os.Getenv("HOME")+"/.pgpass"),
		"connect_timeout=30",
		"search_path=pg_catalog", // The owner of a database must not redefine what the superuser calls.
		"statement_timeout=5min",
	}
	conn, err := pgconn.Connect(ctx, strings.Join(conninfo, " "))
	if err != nil {
		return nil, fmt.Errorf("%w; make sure that sudo -u postgres psql works without a password prompt", err)
	}
	return conn, nil
}

// Query decodes the JSON value that a statement returns.
func (l Login) Query(ctx context.Context, statement string, result any) error {
	conn, err := l.connect(ctx)
	if err != nil {
		return err
	}
	defer conn.Close(ctx) //nolint:errcheck // nothing was written
	rows, err := client.Query(ctx, conn, statement)
	if err == nil {
		err = json.Unmarshal([]byte(rows[0][0]), result)
	}
	if err != nil {
		return fmt.Errorf("could not inspect the database %s: %w", l.Database, err)
	}
	return nil
}
