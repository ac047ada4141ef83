package major

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"strings"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/process"
)

// From PostgreSQL 16 and earlier, pg_upgrade disables each subscription and forgets its tables and its
// position. No sequence of SQL commands restores them without skipping or repeating changes, because
// only an enabled subscription can be refreshed. This file does what pg_upgrade does for later versions.

func (u *Upgrade) findSubscribers(ctx context.Context, s *client.Session) error {
	u.subscribers = nil
	if u.version >= carriesSlots {
		return nil
	}
	rows, err := s.Rows(ctx, "SELECT datname FROM pg_database WHERE oid IN (SELECT subdbid FROM pg_subscription)")
	if err != nil {
		return fmt.Errorf("could not list the subscriptions: %w", err)
	}
	for _, row := range rows {
		u.subscribers = append(u.subscribers, row[0])
	}
	return nil
}

// requireSynchronized fails for a table that is being copied, which has a position of its own.
const requireSynchronized = `DO $$ DECLARE r record; BEGIN
 FOR r IN SELECT quote_ident(subname) AS name, srrelid::regclass AS relation
  FROM pg_subscription s JOIN pg_subscription_rel ON srsubid = s.oid
  WHERE srsubstate NOT IN ('i', 'r') LOOP
  RAISE 'subscription % is still copying table %; wait until it has finished, or run "DROP SUBSCRIPTION %"', r.name, r.relation, r.name;
 END LOOP; END $$`

// subscriptionsQuery returns the statements that restore a database's subscriptions, in hexadecimal.
// pg_upgrade preserves the OIDs of tables, but not those of subscriptions.
const subscriptionsQuery = `SELECT encode(convert_to(coalesce(string_agg(concat(
 (SELECT string_agg(format('INSERT INTO pg_subscription_rel VALUES (%s, %s, %L, %L);',
   id, srrelid, srsubstate, srsublsn), '')
  FROM pg_subscription_rel WHERE srsubid = s.oid),
 (SELECT format('SELECT pg_replication_origin_advance(''pg_'' || %s, %L);', id, remote_lsn)
  FROM pg_replication_origin_status WHERE external_id = 'pg_' || s.oid),
 CASE WHEN subenabled THEN format('ALTER SUBSCRIPTION %I ENABLE;', subname) END),
 ''), ''), getdatabaseencoding()), 'hex')
 FROM pg_subscription s JOIN pg_database d ON d.oid = subdbid AND datname = current_database(),
 format('(SELECT s.oid FROM pg_subscription s JOIN pg_database d ON d.oid = subdbid WHERE datname = current_database() AND subname = %L)',
  subname) id`

// saveSubscriptions returns the result of subscriptionsQuery for each database. It reads the stopped
// server, because the positions advance until the shutdown.
func (u *Upgrade) saveSubscriptions(ctx context.Context) (map[string]string, error) {
	saved := map[string]string{}
	file := u.scratchPath("subscriptions")
	for _, database := range u.subscribers {
		statements := requireSynchronized + "; COPY (" + subscriptionsQuery + ") TO " + client.QuoteLiteral(file)
		err := u.runSingleUser(ctx, u.cfg.OldBin, u.cfg.DataDir, u.oldOptions(), database, statements)
		if err == nil {
			saved[database], err = host.ReadIfExists(file)
		}
		if err != nil {
			return nil, fmt.Errorf("could not save the subscriptions of database %s: %w", database, err)
		}
	}
	return saved, nil
}

func (u *Upgrade) restoreSubscriptions(ctx context.Context, saved map[string]string) error {
	for database, encoded := range saved {
		statement := "DO $$ BEGIN EXECUTE convert_from(decode('" + strings.TrimSpace(encoded) + "', 'hex'), getdatabaseencoding()); END $$"
		options := []string{"--config_file=" + u.scratchPath("new.conf")}
		if err := u.runSingleUser(ctx, u.cfg.NewBin, u.cfg.NewDir, options, database, statement); err != nil {
			return fmt.Errorf("could not restore the subscriptions of database %s: %w", database, err)
		}
	}
	return nil
}

// runSingleUser runs statements in single-user mode, which starts no workers and fires no event trigger.
func (u *Upgrade) runSingleUser(ctx context.Context, binDir, dir string, options []string, database, statements string) error {
	settings := client.SettingsOf(u.version, true)
	maps.Copy(settings, map[string]string{"exit_on_error": "on", "log_min_error_statement": "panic", "log_error_verbosity": "terse", "log_destination": "stderr"})
	argv := append([]string{filepath.Join(binDir, "postgres"), "--single", "-j", "-D", dir}, options...)
	for name, value := range settings {
		argv = append(argv, "--"+name+"="+value)
	}
	_, err := u.execute(ctx, process.Tool{Argv: append(argv, "--", database), Stdin: statements + ";\n\n"})
	return errors.Join(err, stopTools(ctx, u.cfg.NewDir))
}
