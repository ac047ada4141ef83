package healthy_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

type (
	scope  string
	scopes []scope
)

const (
	onPrimary scope = "primary"
	onReplica scope = "replica"
	onAll     scope = "all" // every server, but not a witness
)

// condition is a row of the table. Its fields describe what PostgreSQL can do under the condition,
// never what pghad is expected to do.
type condition struct {
	name   string
	origin string // set by conditions
	scopes scopes
	since  int // the oldest major version of PostgreSQL that has the condition

	// apply runs on each affected server, and registers its own removal with onRemove.
	apply step
	// effect is repeated until it returns nil, which proves that the condition took effect.
	effect step
	// runbook repairs what cannot simply be removed. It runs once, when all hosts are up again.
	runbook step

	once   bool    // apply and effect run only on the primary, but affect the whole cluster
	crash  bool    // PostgreSQL crashes, and meets the condition when it starts again
	blocks bool    // the application may be unable to commit on an affected primary
	keeps  ability // what an affected server is still sound for
}

func conditions() (all []condition) {
	for _, c := range reportedConditions {
		c.origin = "reported"
		all = append(all, c)
	}
	for _, c := range slices.Concat(loginConditions, startupConditions) {
		c.origin = "own"
		all = append(all, c)
	}
	return all
}

// reportedConditions come from reports of outages.
var reportedConditions = []condition{
	{
		name: "superuser-nologin", scopes: scopes{onAll}, once: true,
		apply:   execute("ALTER ROLE postgres NOLOGIN"),
		effect:  everywhere(loginFails(asSuperuser, "not permitted to log in")),
		runbook: repairCatalog("template1", "ALTER ROLE postgres LOGIN"),
	},
	{
		name: "catalog-rewrite", scopes: scopes{onAll}, once: true, keeps: candidate, // a promotion releases the lock
		apply:  holdTransaction("postgres", "CLUSTER pg_attribute USING pg_attribute_relid_attnum_index"),
		effect: everywhere(loginHangs(asSuperuser)),
	},
	{
		name: "login-trigger", scopes: scopes{onAll}, since: 17, once: true, keeps: candidate,
		apply: executeIn("postgres", `CREATE FUNCTION audit() RETURNS event_trigger SECURITY DEFINER LANGUAGE plpgsql AS
			'BEGIN IF NOT pg_is_in_recovery() THEN PERFORM FROM report; END IF; END';
			CREATE EVENT TRIGGER audit ON login EXECUTE FUNCTION audit()`),
		effect:  loginFails(asSuperuser.with("search_path", "pg_catalog"), `"report" does not exist`),
		runbook: repairCatalog("postgres", "DROP FUNCTION IF EXISTS audit CASCADE"),
	},
	{
		name: "origin-file-zeroed", scopes: scopes{onReplica}, crash: true,
		apply:   corrupt("data/pg_logical/replorigin_checkpoint", strings.Repeat("\x00", 8)),
		effect:  logged("replication checkpoint has wrong magic"),
		runbook: reinit,
	},
	{
		name: "unlogged-damage", scopes: scopes{onReplica}, crash: true, // as with syslog, no file has the reason
		apply:   steps(configure("log_destination = ''"), corrupt("data/pg_xact/0000", "")),
		effect:  staysDown,
		runbook: reinit,
	},
	{
		name: "full-pools", scopes: scopes{onPrimary}, blocks: true,
		apply:  takeSlots(asApplication),
		effect: loginFails(asApplication, "slots are reserved"),
	},
	{
		name: "root-owned-directory", scopes: scopes{onPrimary}, keeps: candidate,
		apply:  steps(addRootDirectory, rebootDiverged),
		effect: logged("(?i)saved/notes.*(not permitted|permission denied)"),
	},
	{
		name: "config-typo", scopes: scopes{onPrimary, onReplica}, crash: true,
		apply:  appendLine("data/postgresql.conf", "work_mem = 64mb"),
		effect: logged("invalid value for parameter"),
	},
	{
		name: "shared-relation-map", scopes: scopes{onPrimary, onReplica}, blocks: true, keeps: standby,
		apply:  chmod("data/global/pg_filenode.map", 0),
		effect: loginFails(asApplication, "pg_filenode.map"),
	},
	{
		name: "standbys-partitioned", scopes: scopes{onAll}, once: true,
		apply:  partitionStandbys,
		effect: standbysArePartitioned,
	},
	{
		name: "hba-unloadable", scopes: scopes{onReplica, onAll},
		apply:  steps(hide("roles"), reload),
		effect: logged("pg_hba.conf was not reloaded"),
	},
	{
		name: "application-database", scopes: scopes{onPrimary, onReplica}, blocks: true, keeps: standby,
		apply:  denyDatabaseFile(appName, "PG_VERSION"),
		effect: loginFails(asApplication, "PG_VERSION"),
	},
	{
		name: "company-certificate", scopes: scopes{onAll}, once: true,
		apply:   withForeignCertificate(editCertificate),
		effect:  everywhere(presentsForeignCertificate),
		runbook: command("edit-config", "--yes", "--unset", "postgres.parameters.ssl_cert_file", "--unset", "postgres.parameters.ssl_key_file"),
	},
	{
		name: "remote-apply-blocked", scopes: scopes{onAll}, once: true, blocks: true,
		apply: steps(
			everywhere(configure("synchronous_commit = remote_apply", "max_standby_streaming_delay = 10min")),
			onReplicas(holdTransaction("postgres", "TABLE report")),
			executeIn("postgres", "SET synchronous_commit = local; TRUNCATE report")),
		effect: onReplicas(returnsRow("SELECT pid FROM pg_stat_activity WHERE backend_type = 'startup' AND wait_event_type = 'Lock'")),
	},
	{
		name: "no-inodes", scopes: scopes{onPrimary, onReplica}, blocks: true,
		apply:  useUpInodes,
		effect: cannotCreate("data/probe", "No space left"),
	},
}

// loginConditions break the steps of a login, in PostgreSQL's order.
var loginConditions = []condition{
	{
		name: "socket-deleted", scopes: scopes{onPrimary, onAll}, keeps: standby,
		apply:  hide("run/.s.PGSQL.5432"),
		effect: loginFails(asSuperuser, "no such file"),
	},
	{
		name: "pre-auth-delay", scopes: scopes{onPrimary}, blocks: true, keeps: standby,
		apply:  configure("pre_auth_delay = 30"),
		effect: logged("pre_auth_delay"), // pghad may reset it before a login can hang
	},
	{
		name: "untrusted-certificate", scopes: scopes{onReplica}, keeps: standby,
		apply:  withForeignCertificate(configureCertificate),
		effect: presentsForeignCertificate,
	},
	{
		name: "no-connection-slots", scopes: scopes{onPrimary, onReplica}, blocks: true, keeps: standby,
		apply:  takeSlots(asSuperuser),
		effect: loginFails(asSuperuser, "too many clients"),
	},
	{
		name: "no-sender-slots", scopes: scopes{onReplica}, keeps: standby,
		apply:  takeSlots(asSuperuser.with("replication", "database")),
		effect: logged("exceeds .?max_wal_senders"),
	},
	{
		name: "init-file-hangs", scopes: scopes{onPrimary, onReplica}, blocks: true, keeps: standby,
		apply:  hangReads("data/global/pg_internal.init"),
		effect: loginHangs(asApplication),
	},
	{
		name: "hba-overwritten", scopes: scopes{onReplica}, blocks: true, keeps: standby,
		apply:  steps(overwrite("data/pg_hba.conf", "local all all reject\n"), reload),
		effect: loginFails(asApplication, "no pg_hba.conf entry"),
	},
	{
		name: "ident-emptied", scopes: scopes{onAll}, keeps: standby,
		apply:  steps(overwrite("data/pg_ident.conf", ""), reload),
		effect: loginFails(asSuperuser, "Peer authentication failed"),
	},
	{
		name: "role-catalog-locked", scopes: scopes{onAll}, once: true, blocks: true,
		apply:  holdTransaction("postgres", "LOCK pg_authid"),
		effect: everywhere(loginHangs(asApplication)),
	},
	{
		name: "replication-nologin", scopes: scopes{onAll}, once: true,
		apply:   execute("ALTER ROLE replicator NOLOGIN"),
		effect:  everywhere(returnsRow("SELECT oid FROM pg_roles WHERE rolreplication AND NOT rolcanlogin")),
		runbook: repairCatalog("template1", "ALTER ROLE replicator LOGIN"),
	},
	{
		name: "database-relation-map", scopes: scopes{onReplica, onAll}, keeps: standby,
		apply:  denyDatabaseFile("postgres", "pg_filenode.map"),
		effect: loginFails(asSuperuser, "pg_filenode.map"),
	},
	{
		name: "application-catalog-locked", scopes: scopes{onAll}, once: true, blocks: true, keeps: candidate,
		apply:  holdTransaction(appName, "LOCK pg_class"),
		effect: everywhere(loginHangs(asApplication)),
	},
	{
		name: "database-closed", scopes: scopes{onAll}, once: true,
		apply:   execute("ALTER DATABASE postgres ALLOW_CONNECTIONS false"),
		effect:  everywhere(loginFails(asSuperuser, "not currently accepting connections")),
		runbook: repairCatalog("template1", "ALTER DATABASE postgres ALLOW_CONNECTIONS true"),
	},
	{
		name: "database-connection-limit", scopes: scopes{onAll}, once: true, keeps: candidate, // superusers are exempt
		apply:   execute("ALTER DATABASE postgres CONNECTION LIMIT 0"),
		effect:  everywhere(loginFails(asApplication.to("postgres"), "too many connections for database")),
		runbook: repairCatalog("template1", "ALTER DATABASE postgres CONNECTION LIMIT -1"),
	},
	{
		name: "database-settings", scopes: scopes{onAll}, once: true, keeps: candidate, // a superuser can override them
		apply:   execute("ALTER DATABASE postgres SET session_preload_libraries = absent; ALTER DATABASE postgres SET statement_timeout = 1"),
		effect:  everywhere(loginFails(asSuperuser, `"absent"`)),
		runbook: repairCatalog("template1", "ALTER DATABASE postgres RESET ALL"),
	},
	{
		name: "post-auth-delay", scopes: scopes{onReplica}, blocks: true, keeps: standby,
		apply:  configure("post_auth_delay = 30"),
		effect: logged("post_auth_delay"), // pghad may reset it before a login can hang
	},
	{
		name: "session-library", scopes: scopes{onPrimary, onReplica}, blocks: true, keeps: standby,
		apply:  configure("session_preload_libraries = absent"),
		effect: loginFails(asApplication, `"absent"`),
	},
}

// startupConditions break the steps of a server's start and promotion, in PostgreSQL's order.
var startupConditions = []condition{
	{
		name: "config-syntax", scopes: scopes{onReplica, onAll},
		apply:  steps(appendLine("data/postgresql.conf", "work_mem = 64 MB"), reload),
		effect: logged("no changes were applied"),
	},
	{
		name: "config-unreadable", scopes: scopes{onReplica},
		apply:  steps(chmod("data/postgresql.conf", 0), reload),
		effect: logged("could not open configuration file"),
	},
	{
		name: "data-directory-mode", scopes: scopes{onPrimary}, crash: true,
		apply:  chmod("data", 0o777),
		effect: logged("permissions"),
	},
	{
		name: "pid-file-deleted", scopes: scopes{onPrimary}, blocks: true,
		apply:  steps(deleteFile("data/postmaster.pid"), await(logged("lock file is invalid"))), // checked once a minute
		effect: logged("database system is shut down"),
	},
	{
		name: "control-file", scopes: scopes{onPrimary, onReplica}, blocks: true,
		apply:  chmod("data/global/pg_control", 0),
		effect: queryFails("SELECT pg_control_system()", "Permission denied"),
	},
	{
		name: "preload-library", scopes: scopes{onPrimary}, crash: true,
		apply:  configure("shared_preload_libraries = absent"),
		effect: logged("could not access file"),
	},
	{
		name: "preload-library-pending", scopes: scopes{onAll},
		apply:  configure("shared_preload_libraries = absent"),
		effect: logged(`"shared_preload_libraries" cannot be changed without restarting`),
	},
	{
		name: "key-file-mode", scopes: scopes{onReplica, onAll},
		apply:  steps(chmod("pghad/node.key", 0o644), reload),
		effect: logged("has group or world access"),
	},
	{
		name: "shared-memory", scopes: scopes{onPrimary}, crash: true,
		apply:  configure("huge_pages = on", "shared_buffers = 1TB"),
		effect: logged("could not map anonymous shared memory"),
	},
	{
		name: "port-taken", scopes: scopes{onPrimary, onReplica}, crash: true,
		apply:   takePort,
		effect:  logged("(?i)address already in use"),
		runbook: restart,
	},
	{
		name: "socket-lock-file", scopes: scopes{onPrimary}, crash: true,
		apply:  chmod("run", 0o500),
		effect: logged(`(?i)\.lock.*permission denied`),
	},
	{
		name: "two-phase-state", scopes: scopes{onPrimary}, crash: true,
		apply:  chmod("data/pg_twophase", 0),
		effect: logged(`(?i)pg_twophase.*permission denied`),
	},
	{
		name: "wal-directory-read-only", scopes: scopes{onReplica}, blocks: true,
		apply:  chmod("data/pg_wal", 0o500),
		effect: cannotCreate("data/pg_wal/probe", "Permission denied"),
	},
}

func TestTable(t *testing.T) {
	t.Parallel()
	seen := map[string]bool{}
	for _, c := range conditions() {
		require.False(t, seen[c.name], "%s is listed twice", c.name)
		seen[c.name] = true
		require.NotEmpty(t, c.scopes, c.name)
		require.NotNil(t, c.apply, c.name)
		require.NotNil(t, c.effect, c.name)
		if c.once {
			require.Equal(t, scopes{onAll}, c.scopes, c.name)
		}
	}
}
