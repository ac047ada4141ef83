package major

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/conf"
)

// CheckNode verifies that the host of a running primary or standby could run the upgraded data. It starts
// an empty cluster of the new version with the server's locale and configuration files, and loads every
// library that the databases need. See Upgrade.Rehearse for version and parameters. The caller may
// inspect that cluster for checks of its own.
func CheckNode(ctx context.Context, cfg Config, version int, parameters map[string]string, inspect func(dataDir string)) error {
	u, err := open(ctx, cfg, false)
	if err != nil {
		return err
	}
	defer u.Close() //nolint:errcheck // only temporary files
	libraries, err := u.libraries(ctx)
	if err != nil {
		return err
	}
	return u.withRehearsal(ctx, func(r *rehearsal) error {
		if err := r.initialize(ctx, version, "--no-sync"); err != nil {
			return err
		}
		if err := r.copyUserFiles(u); err != nil {
			return err
		}
		if err := r.configureResult(version, parameters); err != nil {
			return err
		}
		inspect(r.cfg.NewDir)
		if err := r.start(ctx, r.cfg.NewBin, r.cfg.NewDir); err != nil {
			return fmt.Errorf("PostgreSQL %d would not start: %w; check the configured parameters, and %s and %s in %s",
				version/10000, err, conf.MainFile, conf.AutoFile, cfg.DataDir)
		}
		r.cfg.Superuser = u.of.User
		return r.load(ctx, version, libraries)
	})
}

// copyUserFiles copies the configuration of the original server, and the other files that a user has
// put in its data directory.
func (r *rehearsal) copyUserFiles(original *Upgrade) error {
	files := &schemaCopy{Upgrade: original, dir: r.cfg.DataDir, onlyUserFiles: true}
	if err := files.plan(""); err != nil {
		return err
	}
	for _, entry := range files.entries {
		if err := files.create(entry); err != nil {
			return err
		}
	}
	return r.copyConfig(original)
}

// librariesQuery lists the libraries of a database's functions and logical slots, and those that sessions
// preload.
const librariesQuery = `SELECT probin FROM pg_proc WHERE prolang = 13 AND probin IS NOT NULL AND oid >= 16384
 UNION SELECT plugin FROM pg_replication_slots WHERE database = current_database()
  AND current_setting('server_version_num')::int >= 170000
 UNION SELECT CASE WHEN s LIKE 'local%' AND name NOT LIKE '%/%' THEN '$libdir/plugins/' ELSE '' END || name
 FROM (SELECT unnest(setconfig) FROM pg_db_role_setting
  UNION (SELECT DISTINCT ON (lower(name)) lower(name) || '=' || setting
   FROM pg_file_settings ORDER BY lower(name), seqno DESC)) settings(s),
  regexp_split_to_table(substring(s, '^(?:session|local)_preload_libraries=(.*)'), ',') item,
  btrim(item, ' "') name WHERE name <> ''`

// libraries returns the libraries that the running server's databases need, each with one such database.
func (u *Upgrade) libraries(ctx context.Context) (map[string]string, error) {
	databases, err := u.query(ctx, "postgres", "SELECT datname FROM pg_database WHERE datallowconn AND datconnlimit <> -2")
	if err != nil {
		return nil, fmt.Errorf("could not list the databases: %w", err)
	}
	libraries := map[string]string{}
	for _, database := range databases {
		rows, err := u.query(ctx, database[0], librariesQuery)
		if err != nil {
			return nil, fmt.Errorf("could not list the libraries of database %s: %w", database[0], err)
		}
		for _, row := range rows {
			libraries[row[0]] = database[0]
		}
	}
	return libraries, nil
}

func (r *rehearsal) load(ctx context.Context, version int, libraries map[string]string) error {
	s, err := r.connect(ctx)
	if err != nil {
		return fmt.Errorf("could not connect to PostgreSQL %d: %w", version/10000, err)
	}
	defer s.Close()
	// As in pg_upgrade, shorter names come first, because a transform needs the library of its language.
	shorterFirst := func(a, b string) int { return cmp.Or(len(a)-len(b), cmp.Compare(a, b)) }
	for _, name := range slices.SortedFunc(maps.Keys(libraries), shorterFirst) {
		if err := s.Exec(ctx, "LOAD "+client.QuoteLiteral(name)); err != nil {
			return fmt.Errorf("PostgreSQL %d could not load %s for database %s: %w; install the extension for that version", version/10000, name, libraries[name], err)
		}
	}
	return nil
}
