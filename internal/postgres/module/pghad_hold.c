//go:build ignore

/*-------------------------------------------------------------------------
 *
 * pghad_hold.c
 *		Keep a canceled or terminated commit waiting until it is replicated.
 *
 * When a wait for synchronous standbys is interrupted, PostgreSQL makes the
 * commit visible and reports success, although a failover can still lose it.
 * SyncRepWaitForLSN() raises a warning first.  At that point the backend is
 * still in the wait queue, holds its locks, and counts as running, so we
 * continue the wait from emit_log_hook.
 *
 * A subscription acknowledges commits too: it confirms them to its publisher,
 * which never sends them again.  We therefore make its workers wait for the
 * standbys, which by default they do not.
 *
 * Finally, we let pghad make commits wait without the checkpointer's help.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include <signal.h>
#include <unistd.h>

#include "access/twophase.h"
#include "access/xact.h"
#include "access/xlog.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "postmaster/interrupt.h"
#include "replication/logicalworker.h"
#include "replication/syncrep.h"
#include "storage/latch.h"
#include "storage/proc.h"
#include "tcop/utility.h"
#include "utils/guc_tables.h"
#if PG_VERSION_NUM >= 140000
#include "utils/wait_event.h"
#define SINCE_14(argument) argument,
#else
#define SINCE_14(argument)
#endif

#if PG_VERSION_NUM >= 150000
#define SINCE_15(argument) argument
#else
#define SINCE_15(argument)
#endif

#if PG_VERSION_NUM >= 190000
#define LOG_LEVEL log_min_messages[MyBackendType]
#define AS_ENUM(parameter) (&(parameter)->_enum)
#else
#define LOG_LEVEL log_min_messages
#define AS_ENUM(parameter) ((struct config_enum *) (parameter))
#endif

PG_MODULE_MAGIC;

PGDLLEXPORT void _PG_init(void);

static emit_log_hook_type prev_log_hook;
static ProcessUtility_hook_type prev_utility_hook;
static bool active = true;
static bool protects_subscriptions = true;
static bool worker_is_starting; /* await_earlier_commits() is waiting */
static int	saved_log_level;	/* 0 unless we have changed LOG_LEVEL */

/*
 * A wait ends in this state.  Any other value means that this build does not
 * match the server's PGPROC, and the client must get PostgreSQL's warning.
 */
static bool
is_confirmed(void)
{
	return MyProc->syncRepState == SYNC_REP_WAIT_COMPLETE;
}

static void
hold_commit(ErrorData *edata)
{
	if (edata->elevel != WARNING || edata->funcname == NULL ||
		strcmp(edata->funcname, "SyncRepWaitForLSN") != 0)
	{
		if (prev_log_hook)
			prev_log_hook(edata);
		return;
	}

	/* Whoever takes us off the queue changes the state and sets the latch. */
	for (ResetLatch(MyLatch); MyProc->syncRepState == SYNC_REP_WAITING; ResetLatch(MyLatch))
	{
		int			events;

		/* This process has no commit to hide, so it need not delay a shutdown. */
		if (worker_is_starting && ProcDiePending)
			break;

		events = WaitLatch(MyLatch, WL_LATCH_SET | WL_POSTMASTER_DEATH,
						   -1, WAIT_EVENT_SYNC_REP);

		/* The cleanup of an ordinary exit would make the commit visible. */
		if (events & WL_POSTMASTER_DEATH)
			_exit(2);
	}

	/* The warning is no longer true, and a repeated cancel came too late. */
	if (is_confirmed())
	{
		edata->output_to_client = false;
		edata->output_to_server = false;
		QueryCancelPending = false;
	}
	else if (prev_log_hook)
		prev_log_hook(edata);
}

static bool
logs_warnings(void)
{
	return LOG_LEVEL <= WARNING && LOG_LEVEL != LOG;
}

/* The hook sees only messages that are logged, so log warnings for a while. */
static void
begin_commit(void)
{
	if (!logs_warnings())
	{
		saved_log_level = LOG_LEVEL;
		LOG_LEVEL = WARNING;
	}
}

/*
 * An apply worker finishes a prepared transaction without calling any hook,
 * and may have reloaded the configuration just before.  It must therefore
 * log warnings all the time, at a level that no reload can change.
 */
static void
pin_worker_log_level(void)
{
	static bool pinned;
	const char *name = "log_min_messages";

	if (pinned || max_prepared_xacts == 0 || !IsLogicalWorker())
		return;
	SetConfigOption(name, logs_warnings() ? GetConfigOption(name, false, false) : "warning",
					PGC_SUSET, PGC_S_OVERRIDE);
	pinned = true;
}

/*
 * A new worker confirms everything that its predecessor has committed locally.
 * After a crash, that can include a commit that no standby has, so wait for
 * the existing WAL.  A worker's first transaction after its initialization
 * applies the subscription's synchronous_commit, and ends before the worker
 * connects to the publisher.
 */
static void
await_earlier_commits(void)
{
	static bool done;

	if (done || !IsLogicalWorker() || !IsNormalProcessingMode())
		return;
	worker_is_starting = true;
	HOLD_INTERRUPTS();
	SyncRepWaitForLSN(GetFlushRecPtr(SINCE_15(NULL)), false);
	RESUME_INTERRUPTS();
	worker_is_starting = false;
	/* Exit if the wait was terminated. */
	CHECK_FOR_INTERRUPTS();
	done = true;
}

/* The final events precede the reset of settings made with SET LOCAL. */
static void
on_transaction(XactEvent event, void *arg)
{
	if (event == XACT_EVENT_PRE_COMMIT || event == XACT_EVENT_PRE_PREPARE)
	{
		pin_worker_log_level();
		begin_commit();
		await_earlier_commits();
	}
	else if (saved_log_level != 0)
	{
		LOG_LEVEL = saved_log_level;
		saved_log_level = 0;
	}
}

/*
 * Commits wait only while a flag in shared memory says that standbys are
 * configured.  The checkpointer sets it after a reload, which it postpones
 * during a checkpoint that is immediate, late or syncing.  That can take
 * minutes, so pghad's own session sets the flag too.
 */
static void
require_standbys(void)
{
	/* Never clear the flag.  With an outdated setting, that would lose commits. */
	if (SyncRepStandbyNames == NULL || SyncRepStandbyNames[0] == '\0')
		return;
	SyncRepUpdateSyncStandbysDefined();

	/*
	 * The checkpointer may just have cleared the flag for a newer setting.  It
	 * must do so again, or commits would wait without any listed standby.
	 */
	if (ConfigReloadPending)
		kill(PostmasterPid, SIGHUP);
}

/* Without this module, the statement only sets a placeholder. */
static bool
requests_standbys(Node *statement)
{
	const char *name = IsA(statement, VariableSetStmt) ? ((VariableSetStmt *) statement)->name : NULL;

	return name != NULL && strcmp(name, "pghad_hold.require_standbys") == 0;
}

static void
on_utility(PlannedStmt *pstmt, const char *query, SINCE_14(bool read_only)
		   ProcessUtilityContext context, ParamListInfo params,
		   QueryEnvironment *env, DestReceiver *dest, QueryCompletion *qc)
{
	if (requests_standbys(pstmt->utilityStmt) && superuser())
		require_standbys();

	/* Finishing a prepared transaction waits without any transaction event. */
	if (IsA(pstmt->utilityStmt, TransactionStmt))
	{
		TransactionStmtKind kind = ((TransactionStmt *) pstmt->utilityStmt)->kind;

		if (kind == TRANS_STMT_COMMIT_PREPARED || kind == TRANS_STMT_ROLLBACK_PREPARED)
			begin_commit();
	}
	prev_utility_hook(pstmt, query, SINCE_14(read_only) context, params, env, dest, qc);
}

static struct config_generic *
find_parameter(const char *name)
{
#if PG_VERSION_NUM >= 160000
	int			count;
	struct config_generic **parameters = get_guc_variables(&count);
#else
	int			count = GetNumConfigOptions();
	struct config_generic **parameters = get_guc_variables();
#endif

	for (int i = 0; i < count; i++)
	{
		if (strcmp(parameters[i]->name, name) == 0)
			return parameters[i];
	}
	return NULL;
}

/* "off" is the default of a subscription.  The user has chosen any other level. */
static bool
raise_worker_commit_level(int *level, void **extra, GucSource source)
{
	if (IsLogicalWorker() && *level == SYNCHRONOUS_COMMIT_OFF)
		*level = SYNCHRONOUS_COMMIT_ON;
	return true;
}

/*
 * A worker assigns synchronous_commit whenever it rereads its subscription.
 * It may then finish a prepared transaction without any transaction event, so
 * only a check hook of the parameter covers every commit.
 */
static void
protect_subscriptions(void)
{
	struct config_generic *parameter = find_parameter("synchronous_commit");

	/* A build that does not match the server must not write to its structures. */
	if (parameter == NULL ||
		AS_ENUM(parameter)->variable != &synchronous_commit ||
		AS_ENUM(parameter)->check_hook != NULL)
		return;
	AS_ENUM(parameter)->check_hook = raise_worker_commit_level;

	/* Without this parameter, pghad changes the subscriptions instead. */
	DefineCustomBoolVariable("pghad_hold.subscriptions",
							 "Shows that subscriptions wait for standbys by default.",
							 NULL, &protects_subscriptions, true, PGC_INTERNAL, 0,
							 NULL, NULL, NULL);
}

/*
 * pghad appends this module to the user's shared_preload_libraries on the
 * command line.  Give the parameter back to the configuration files.  Every
 * reload would otherwise report a pending restart, and whoever copies the
 * value would make a server depend on this build of the module.
 */
static void
restore_preload_list(void)
{
	const char *name = "shared_preload_libraries";
	char	   *list = pstrdup(shared_preload_libraries_string);
	char	   *last = strrchr(list, ',');
	struct config_generic *p = find_parameter(name);

	if (last == NULL)
		last = list;
	if (strstr(last, "pghad_hold") == NULL || p == NULL || p->source != PGC_S_ARGV)
		return;
	*last = '\0';
	SetConfigOption(name, list, PGC_POSTMASTER, PGC_S_ARGV);
	/* Not PGC_S_DEFAULT: guc.c keeps the other parameters in a list. */
	p->source = p->reset_source = list[0] ? PGC_S_FILE : PGC_S_DYNAMIC_DEFAULT;
}

void
_PG_init(void)
{
	if (!process_shared_preload_libraries_in_progress)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("pghad_hold must be loaded via shared_preload_libraries")));

	DefineCustomBoolVariable("pghad_hold.active",
							 "Shows that canceled commits keep waiting for standbys.",
							 NULL, &active, true, PGC_INTERNAL, 0, NULL, NULL, NULL);
	restore_preload_list();
	protect_subscriptions();

	prev_log_hook = emit_log_hook;
	emit_log_hook = hold_commit;
	prev_utility_hook = ProcessUtility_hook ? ProcessUtility_hook : standard_ProcessUtility;
	ProcessUtility_hook = on_utility;
	RegisterXactCallback(on_transaction, NULL);
}
