package pgctl

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/pgquote"
	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/diagnose"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/peer"
)

// replicationRole maintains the role with which the servers of the cluster connect to each other.
type replicationRole struct {
	*base
	settings *settingsRecord
	server   *server
	sessions *sessions
	peers    *peer.Client
	verified verifiedPassword // protected by the operation lock
}

func (r *replicationRole) keepAccess(ctx context.Context) error {
	if _, err := r.server.requireRunning(); err != nil {
		return err
	}
	return r.sessions.with(ctx, &r.sessions.maintenance, func(s *client.Session) error { return r.ensureRole(ctx, s) })
}

// ensureRole repairs the roles with which the other nodes connect.
func (r *replicationRole) ensureRole(ctx context.Context, s *client.Session) (err error) {
	if s.Substitute { // the role's privileges belong in the configured database
		if err := r.restoreDatabase(ctx, s); err != nil {
			return err
		}
		if s, err = r.sessions.connectTo(ctx, r.cfg.Superuser, r.cfg.Database); err != nil {
			return err
		}
		defer s.Close()
	}
	ctx, cancel := r.withStatementTimeout(ctx, "replication role check")
	defer cancel()
	// The roles are independent, so a problem with one must not prevent the repair of the other.
	replicationErr := r.ensureReplicationRole(ctx, s)
	witnessErr := r.ensureWitnessRole(ctx, s)
	return errors.Join(replicationErr, witnessErr)
}

// ensureWitnessRole creates or repairs Config.WitnessUser.
func (r *replicationRole) ensureWitnessRole(ctx context.Context, s *client.Session) error {
	if r.cfg.WitnessUser == "" {
		return nil
	}
	rows, err := s.Rows(ctx, "SELECT 1 FROM pg_authid WHERE rolcanlogin AND rolreplication AND rolname ="+client.QuoteLiteral(r.cfg.WitnessUser))
	if err != nil || len(rows) > 0 {
		return err
	}
	r.log.Info("setting up the role for witnesses", "role", r.cfg.WitnessUser)
	return s.Exec(ctx, "SET LOCAL lock_timeout = '500ms';\n"+strings.Join(r.witnessStatements(), ";\n"))
}

func (r *replicationRole) witnessStatements() []string {
	return []string{createMissing(r.cfg.WitnessUser), "ALTER ROLE " + pgquote.Identifier(r.cfg.WitnessUser) + " LOGIN REPLICATION"}
}

// ensureReplicationRole checks the role again after each repair, because a newly created role may
// still have problems.
func (r *replicationRole) ensureReplicationRole(ctx context.Context, s *client.Session) error {
	for {
		problems, err := r.roleProblems(ctx, s)
		if err != nil || len(problems) == 0 {
			return err
		}
		if err := r.repairRole(ctx, s, problems); err != nil {
			return err
		}
	}
}

func (r *replicationRole) repairRole(ctx context.Context, s *client.Session, problems []roleProblem) error {
	// Keep a failed statement out of the log, because it may contain the password. Do not wait long
	// for a lock on the role.
	statements := []string{
		"BEGIN", "SET LOCAL log_min_error_statement = 'panic'", "SET LOCAL lock_timeout = '500ms'", "SET LOCAL password_encryption = 'scram-sha-256'",
	}
	var found []string
	for _, f := range problems {
		found = append(found, f.what)
		statements = append(statements, f.statement)
	}
	if r.cfg.UnmanagedRole {
		return &pg.FaultError{
			Kind: pg.ErrReplicationRole, Err: fmt.Errorf("role %s: %s", r.cfg.ReplicationUser, strings.Join(found, ", ")),
			Remedy: "fix this on the primary with ALTER ROLE and GRANT",
		}
	}
	if slices.ContainsFunc(problems, func(f roleProblem) bool { return !f.planned }) {
		r.log.Warn("repairing the replication role because other servers could not connect with it", "role", r.cfg.ReplicationUser, "found", strings.Join(found, ", "))
	} else {
		r.log.Info("changing the password of the replication role", "role", r.cfg.ReplicationUser)
	}
	err := r.cfg.effects.Run("mend replication role", func() error { return s.Exec(ctx, strings.Join(append(statements, "COMMIT"), ";\n")) })
	if err != nil {
		return err
	}
	row, err := s.Row(ctx, "SELECT coalesce(rolpassword, '') FROM pg_authid WHERE rolname ="+client.QuoteLiteral(r.cfg.ReplicationUser))
	if err == nil {
		r.verified = verifiedPassword{row[0], r.peers.Passwords.Configured()}
	}
	return err
}

// roleQuery returns the attributes that can make the replication role unusable, as one row if the
// role exists. A password that expires within an hour is treated as expired. A connection limit of
// at most max_wal_senders is treated as too low for the standbys.
const roleQuery = `SELECT quote_ident(current_database()), rolcanlogin, rolreplication,
 coalesce(rolvaliduntil < now() + interval '1 hour', false),
 rolconnlimit BETWEEN 0 AND current_setting('max_wal_senders')::int,
 has_database_privilege(r.oid, current_database(), 'CONNECT'),
 coalesce(rolpassword, '') FROM pg_authid r WHERE rolname =`

// roleSettingsQuery returns the settings from ALTER ROLE ... SET for each database. An empty
// database name stands for all databases.
const roleSettingsQuery = `SELECT coalesce((SELECT quote_ident(datname) FROM pg_database d
   WHERE d.oid = setdatabase), ''),
 (SELECT string_agg(split_part(s, '=', 1), ', ') FROM unnest(setconfig) s) FROM pg_db_role_setting
 WHERE setrole = (SELECT oid FROM pg_authid WHERE rolname =`

// verifiedPassword caches a SCRAM verifier that is known to match a password, because the check
// takes several milliseconds.
type verifiedPassword struct{ verifier, password string }

// roleProblem is a problem with the replication role, together with the statement that fixes it.
type roleProblem struct {
	what, statement string
	planned         bool // caused by a configuration change
}

// roleProblems returns the problems with the replication role.
func (r *replicationRole) roleProblems(ctx context.Context, s *client.Session) ([]roleProblem, error) {
	role := pgquote.Identifier(r.cfg.ReplicationUser)
	name := client.QuoteLiteral(r.cfg.ReplicationUser)
	password := r.peers.Passwords.Configured()
	rows, err := s.Rows(ctx, roleQuery+name)
	if err != nil {
		return nil, err
	}
	if len(rows) == 0 {
		problems := []roleProblem{{what: "does not exist", statement: strings.Join(r.roleStatements(), ";\n")}}
		return problems, nil
	}
	row := rows[0]
	var problems []roleProblem
	add := func(wrong bool, what, statement string) {
		if wrong {
			problems = append(problems, roleProblem{what: what, statement: statement})
		}
	}
	add(row[1] != "t", "lacks LOGIN", "ALTER ROLE "+role+" LOGIN")
	add(row[2] != "t", "lacks REPLICATION", "ALTER ROLE "+role+" REPLICATION")
	add(row[3] == "t", "password has expired or is about to", "ALTER ROLE "+role+" VALID UNTIL 'infinity'")
	add(row[4] == "t", "connection limit is too low", "ALTER ROLE "+role+" CONNECTION LIMIT -1")
	add(row[5] != "t", "lacks CONNECT on database "+row[0], "GRANT CONNECT ON DATABASE "+row[0]+" TO "+role)
	current := verifiedPassword{row[6], password}
	if r.verified != current && client.IsVerifierOf(row[6], password) {
		r.verified = current
	}
	if r.verified != current {
		problems = append(problems, roleProblem{
			what: "password differs from the configured one", statement: "ALTER ROLE " + role + " PASSWORD" + client.PasswordLiteral(password),
			planned: r.verified.verifier == row[6] && row[6] != "", // the role has the previously configured password
		})
	}
	missing, err := peer.MissingFunctions(ctx, s, name)
	if err != nil {
		return nil, err
	}
	for _, function := range missing {
		add(true, "lacks EXECUTE on "+function, grantFunction(function, role))
	}
	if rows, err = s.Rows(ctx, roleSettingsQuery+name+")"); err != nil {
		return nil, err
	}
	for _, row := range rows {
		where := ""
		if row[0] != "" {
			where = " IN DATABASE " + row[0]
		}
		add(true, "has role-level settings ("+row[1]+")", "ALTER ROLE "+role+where+" RESET ALL")
	}
	return problems, nil
}

// changePassword switches to a new replication password; "" means no change. A primary sets the new
// password on the role. A standby immediately checks which password its upstream accepts, because
// it may have to reconnect at any time.
func (r *replicationRole) changePassword(ctx context.Context, password string) error {
	if password == "" || password == r.peers.Passwords.Configured() {
		return nil
	}
	if err := r.peers.Passwords.Set(password); err != nil {
		return err
	}
	r.log.Info("replication password changed in the configuration")
	if r.server.running() == nil {
		return nil
	}
	var err error
	if up := r.settings.current().Upstream; !up.IsZero() {
		err = r.peers.Query(ctx, up, peer.Physical, func(context.Context, *client.Session) error { return nil })
	} else {
		err = r.sessions.with(ctx, &r.sessions.maintenance, func(s *client.Session) error {
			row, err := s.Row(ctx, "SELECT pg_is_in_recovery()")
			if err != nil || row[0] == "t" {
				return err
			}
			return r.ensureRole(ctx, s)
		})
	}
	if err != nil { // KeepAccess and TryAccess retry later
		r.log.Warn("the primary does not accept the new replication password yet; continuing with the previous one", "error", err.Error())
	}
	return nil
}

// createRole creates the replication role in single-user mode, which needs no socket or postmaster
// and shuts down cleanly at the end of its input. Function privileges are per database. If the
// configured database of a new cluster must still be created, the privileges are granted in
// template1, so that the new database inherits them.
func (r *replicationRole) createRole(ctx context.Context, fresh bool) error {
	statements := r.roleStatements()
	database := r.cfg.Database
	if r.cfg.WitnessUser != "" {
		statements = append(statements, r.witnessStatements()...)
	}
	if fresh && database != "postgres" {
		statements = append(statements, "CREATE DATABASE "+pgquote.Identifier(r.cfg.Database))
		database = "template1"
	}
	if fresh && r.cfg.InitSQL != nil {
		more, err := r.cfg.InitSQL()
		if err != nil {
			return err
		}
		statements = append(statements, more...)
	}
	args := []string{"--single", "-j", "-D", r.cfg.DataDir}
	parameters := client.SettingsOf(r.cfg.version, true)
	maps.Copy(parameters, map[string]string{
		"exit_on_error":             "true",
		"synchronous_standby_names": "",
		"log_min_error_statement":   "panic",
		"logging_collector":         "off",
		"log_destination":           "stderr",
	})
	for _, name := range slices.Sorted(maps.Keys(parameters)) {
		args = append(args, "-c", name+"="+parameters[name])
	}
	// With -j, an empty line terminates a statement.
	_, err := r.programs.Run(ctx, strings.Join(statements, ";\n\n")+";\n\n", "postgres", append(args, database)...)
	return diagnose.ToolFault(r.cfg.DataDir, "", err)
}

// roleStatements returns the statements that create the replication role if necessary and set its
// privileges and password, followed by those for the monitoring role. The password is stored as
// SCRAM, which the managed pg_hba.conf requires.
func (r *replicationRole) roleStatements() []string {
	role := pgquote.Identifier(r.cfg.ReplicationUser)
	statements := []string{
		"SET password_encryption = 'scram-sha-256'",
		createMissing(r.cfg.ReplicationUser),
		"ALTER ROLE " + role + " LOGIN REPLICATION PASSWORD" + client.PasswordLiteral(r.peers.Passwords.Configured()),
	}
	for _, function := range peer.RewindFunctions {
		statements = append(statements, grantFunction(function, role))
	}
	if r.cfg.MonitorUser != "" {
		statements = append(statements, MonitoringRole(r.cfg.MonitorUser)...)
	}
	return statements
}

// createMissing returns a statement that creates a role unless it already exists. A plain CREATE
// ROLE would raise an error, which terminates a single-user backend.
func createMissing(role string) string {
	return "DO $pghad$BEGIN IF NOT EXISTS (SELECT FROM pg_catalog.pg_roles WHERE rolname =" + client.QuoteLiteral(role) + ") THEN CREATE ROLE " +
		pgquote.Identifier(role) + "; END IF; END$pghad$"
}

func grantFunction(function, role string) string {
	return "GRANT EXECUTE ON FUNCTION pg_catalog." + function + " TO " + role
}
