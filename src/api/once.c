/*-------------------------------------------------------------------------
 *
 * once.c
 *		jobq.once() and once_done(): remember by a key what was done already.
 *
 * The unique index decides which transaction is the first: the one that inserts the record of a
 * key, or that renews an expired one. Other transactions with the same key wait until it ends. Then
 * they see its record, or they are the first if it was rolled back.
 *
 * The scheduler deletes expired records (delete_expired_keys.c). The commit announces when a new
 * record expires.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/jsonb.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"
#include "utils/tuplestore.h"

#include "base/args.h"
#include "base/clock.h"
#include "cache/installation.h"
#include "cache/spi.h"
#include "transaction/tell_scheduler.h"
#include "transaction/xact.h"

PG_FUNCTION_INFO_V1(jobq_once);
PG_FUNCTION_INFO_V1(jobq_once_done);

static text *
key_arg(FunctionCallInfo fcinfo)
{
	arg_not_null(fcinfo, 0, "key");
	return arg_text(fcinfo, 0, "key", JOBQ_MAX_NAME);
}

/* What there is for a key: no record, a live one, or an expired one. */
typedef enum Found
{
	FOUND_NONE,
	FOUND_LIVE,
	FOUND_EXPIRED
} Found;

/*
 * Reads the record of a key. values has the key and the current time. If the record is live, sets
 * *result, which is valid until spi_end().
 */
static Found
look(Datum *values, Datum *result, bool *isnull)
{
	static SpiStatement find = {
		.sql = "SELECT expires > $2, result FROM jobq.once_record WHERE key = $1",
		.result = SPI_OK_SELECT,
		.nargs = 2,
		.argtypes = {TEXTOID, TIMESTAMPTZOID}};

	if (spi_run(&find, values, NULL) == 0)
		return FOUND_NONE;
	if (!DatumGetBool(spi_value(0, 1, isnull)))
		return FOUND_EXPIRED;
	*result = spi_value(0, 2, isnull);
	return FOUND_LIVE;
}

/*
 * Creates the record, or renews an expired one. values has the key, the current time and the time
 * when the record expires. If another transaction is doing the same, waits for it, and returns
 * false if it commits.
 */
static bool
make(Found found, Datum *values)
{
	static SpiStatement insert = {
		.sql = "INSERT INTO jobq.once_record (key, created, expires) VALUES ($1, $2, $3)"
			   " ON CONFLICT (key) DO NOTHING",
		.result = SPI_OK_INSERT,
		.nargs = 3,
		.argtypes = {TEXTOID, TIMESTAMPTZOID, TIMESTAMPTZOID}};
	static SpiStatement renew = {
		.sql = "UPDATE jobq.once_record SET created = $2, expires = $3, done = NULL, result = NULL"
			   " WHERE key = $1 AND expires <= $2",
		.result = SPI_OK_UPDATE,
		.nargs = 3,
		.argtypes = {TEXTOID, TIMESTAMPTZOID, TIMESTAMPTZOID}};

	return spi_run(found == FOUND_NONE ? &insert : &renew, values, NULL) > 0;
}

/*
 * once(key, ttl): returns first = true to one committed transaction, until ttl has passed. To all
 * others it returns first = false, with the result that once_done() has stored, or null.
 *
 * Errors: 22004; 22023 if the key is not valid, or if ttl is not positive and finite; 25006. Above
 * READ COMMITTED also 40001, if another transaction has written the record since the snapshot.
 */
Datum
jobq_once(PG_FUNCTION_ARGS)
{
	DbSlot *db = call_check("once", CALL_WRITES);
	text *key = key_arg(fcinfo);
	int64 ttl = arg_interval(fcinfo, 1, "ttl", USECS_PER_DAY, 1000, JOBQ_MAX_DELAY_USECS);
	ReturnSetInfo *rsinfo;
	SpiScope scope;
	Datum args[3];
	Datum row[2] = {BoolGetDatum(false)};
	bool nulls[2] = {false, true};
	Found found;

	InitMaterializedSRF(fcinfo, 0);
	rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	xact_call_begin(db);
	spi_begin(&scope);
	args[0] = PointerGetDatum(key);
	for (;;)
	{
		TimestampTz now = clock_now();

		CHECK_FOR_INTERRUPTS();
		args[1] = TimestampTzGetDatum(now);
		args[2] = TimestampTzGetDatum(timestamp_add(now, ttl));
		found = look(args, &row[1], &nulls[1]);
		if (found == FOUND_LIVE)
			break;
		if (make(found, args))
		{
			row[0] = BoolGetDatum(true);
			nulls[1] = true;
			tell_scheduler(TASK_DELETE_EXPIRED_ONCE_RECORDS, DatumGetTimestampTz(args[2]));
			break;
		}
	}
	tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, row, nulls);
	spi_end(&scope);
	xact_call_end(false);
	return (Datum) 0;
}

/*
 * once_done(key, result): stores the result that later calls of once() return.
 *
 * Errors: 22004; 22023 if the key is not valid; 42704 if there is no live record of the key; 25006.
 * Above READ COMMITTED also 40001, as with once().
 */
Datum
jobq_once_done(PG_FUNCTION_ARGS)
{
	static SpiStatement store = {
		.sql = "UPDATE jobq.once_record SET done = $2, result = $3 WHERE key = $1 AND expires > $2",
		.result = SPI_OK_UPDATE,
		.nargs = 3,
		.argtypes = {TEXTOID, TIMESTAMPTZOID, JSONBOID}};
	DbSlot *db = call_check("once_done", CALL_WRITES);
	text *key = key_arg(fcinfo);
	Datum args[3] = {PointerGetDatum(key), TimestampTzGetDatum(clock_now())};
	const char *nulls = PG_ARGISNULL(1) ? "  n" : NULL;

	if (!PG_ARGISNULL(1))
		args[2] = PG_GETARG_DATUM(1);
	xact_call_begin(db);
	if (spi_run_alone(&store, args, nulls) == 0)
		ereport(
			ERROR,
			(errcode(ERRCODE_UNDEFINED_OBJECT),
			 errmsg("there is no once() record \"%s\"", text_to_cstring(key)),
			 errhint("Call jobq.once() with this key first. Its record expires after the ttl.")));
	xact_call_end(false);
	PG_RETURN_VOID();
}
