/*
 * A background worker that inserts rows for as long as the table "writing"
 * has one.  Like a job scheduler, it starts in every server that allows it.
 */
#include "postgres.h"

#include "access/xact.h"
#include "executor/spi.h"
#include "miscadmin.h"
#include "postmaster/bgworker.h"
#include "tcop/tcopprot.h"
#include "utils/snapmgr.h"

PG_MODULE_MAGIC;

PGDLLEXPORT void _PG_init(void);
PGDLLEXPORT void writer_main(Datum argument);

void
writer_main(Datum argument)
{
	pqsignal(SIGTERM, die);
	BackgroundWorkerUnblockSignals();
	BackgroundWorkerInitializeConnection("orders", NULL, 0);
	for (;;)
	{
		CHECK_FOR_INTERRUPTS();
		StartTransactionCommand();
		SPI_connect();
		PushActiveSnapshot(GetTransactionSnapshot());
		SPI_execute("INSERT INTO ticks SELECT 2 * (random() * 10000)::int FROM writing ON CONFLICT DO NOTHING", false, 0);
		SPI_finish();
		PopActiveSnapshot();
		CommitTransactionCommand();
		pg_usleep(100000);
	}
}

void
_PG_init(void)
{
	BackgroundWorker worker = {
		.bgw_name = "test writer",
		.bgw_flags = BGWORKER_SHMEM_ACCESS | BGWORKER_BACKEND_DATABASE_CONNECTION,
		.bgw_start_time = BgWorkerStart_RecoveryFinished,
		.bgw_restart_time = 1,
		.bgw_library_name = "test_writer",
		.bgw_function_name = "writer_main",
	};

	RegisterBackgroundWorker(&worker);
}
