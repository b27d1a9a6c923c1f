/*-------------------------------------------------------------------------
 *
 * once.c
 *		jobq.once() and once_done(): idempotency keys, which record work that is already done.
 *
 * The unique index picks the winner: the transaction that inserts the key's record, or renews an
 * expired one. Other transactions with the same key wait for the winner. If it commits they see its
 * record, and if it rolls back one of them takes over.
 *
 * The scheduler deletes expired records (see delete_expired_rows.c). We notify it of each new
 * record's expiry time at commit.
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

#include "api/key_scope.h"
#include "base/args.h"
#include "base/clock.h"
#include "base/json_size.h"
#include "base/limits.h"
#include "base/result.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "cache/spi.h"
#include "store/store_once.h"
#include "transaction/scheduler_request.h"
#include "transaction/xact.h"

PG_FUNCTION_INFO_V1(jobq_once);
PG_FUNCTION_INFO_V1(jobq_once_done);

/* Records don't belong to a queue, so we use a fixed limit instead of max_payload_bytes. */
#define MAX_RESULT_BYTES (1024 * 1024)

/*
 * Common prefix of the statements that write a record. We use INSERT ... ON CONFLICT even for
 * updates, because an UPDATE would scan for the row and take predicate locks (see
 * store/store_scan.c).
 */
#define INSERT_RECORD_SQL                                                              \
	"INSERT INTO jobq_internal.once_record AS r (key, created, expires, role, queues)" \
	" VALUES ($1, $2, $3, $4, $5) ON CONFLICT (key) DO "
#define RECORD_TYPES TEXTOID, TIMESTAMPTZOID, TIMESTAMPTZOID, TEXTOID, INT4MULTIRANGEOID

static text *
get_key_arg(FunctionCallInfo fcinfo)
{
	arg_not_null(fcinfo, 0, "key");
	return arg_text(fcinfo, 0, "key", JOBQ_MAX_NAME);
}

/* Like store_once_find(), but raise 42501 if a live record belongs to other queues' workers. */
static OnceRecordState
find_record(const text *key, TimestampTz now, OnceRecord *record)
{
	OnceRecordState found = store_once_find(key, now, record);

	if (found == ONCE_LIVE)
		key_scope_check("idempotency key", key, record->role, record->queues);
	return found;
}

/*
 * Insert the record, or renew an expired one. If a concurrent transaction is writing the same key,
 * wait for it, and return false if it commits.
 */
static bool
insert_or_renew_record(OnceRecordState found, const text *key, TimestampTz now, TimestampTz expires)
{
	static SpiStatement insert = {.sql = INSERT_RECORD_SQL "NOTHING",
								  .expected = SPI_OK_INSERT,
								  .nargs = 5,
								  .argtypes = {RECORD_TYPES}};
	static SpiStatement renew = {
		.sql =
			INSERT_RECORD_SQL "UPDATE SET created = $2, expires = $3, done = NULL, result = NULL,"
							  " role = $4, queues = $5 WHERE r.expires <= $2",
		.expected = SPI_OK_INSERT,
		.nargs = 5,
		.argtypes = {RECORD_TYPES}};
	Datum values[] = {PointerGetDatum(key), TimestampTzGetDatum(now), TimestampTzGetDatum(expires),
					  key_scope_role(), key_scope_queues()};

	return spi_run_standalone(found == ONCE_NONE ? &insert : &renew, values, NULL) > 0;
}

/*
 * Try to acquire the key for ttl microseconds. If it is already taken, return false and set *result
 * to the value saved by store_result(), or NULL if there is none.
 */
static bool
acquire_key(DbSlot *db, const text *key, int64 ttl, Jsonb **result)
{
	OnceRecord record = {0};
	OnceRecordState found;
	TimestampTz now;

	xact_call_begin(db);
	do
	{
		CHECK_FOR_INTERRUPTS();
		now = clock_now();
		found = find_record(key, now, &record);
	} while (found != ONCE_LIVE &&
			 !insert_or_renew_record(found, key, now, timestamp_add(now, ttl)));
	if (found != ONCE_LIVE)
		scheduler_request_task(TASK_DELETE_EXPIRED_ONCE_RECORDS, timestamp_add(now, ttl));
	*result = record.result;
	xact_call_end(false);
	return found != ONCE_LIVE;
}

/* Save a key's result, which may be NULL. Raises 42704 if the key is missing or expired. */
static void
store_result(DbSlot *db, const text *key, const Jsonb *result)
{
	static SpiStatement upsert = {.sql = INSERT_RECORD_SQL "UPDATE SET done = $2, result = $6",
								  .expected = SPI_OK_INSERT,
								  .nargs = 6,
								  .argtypes = {RECORD_TYPES, JSONBOID}};
	TimestampTz now = clock_now();
	Datum args[] = {
		PointerGetDatum(key),   TimestampTzGetDatum(now), TimestampTzGetDatum(now), 0, 0,
		PointerGetDatum(result)};
	OnceRecord record;

	xact_call_begin(db);
	if (find_record(key, now, &record) != ONCE_LIVE)
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT),
						errmsg("idempotency key \"%s\" does not exist or has expired",
							   text_to_cstring(key)),
						errhint("Call jobq.once() with this key first, and store the result before "
								"its ttl elapses.")));
	(void) spi_run_standalone(&upsert, args, result ? "   nn " : "   nnn");
	xact_call_end(false);
}

/*
 * once(key, ttl): acquire an idempotency key. Only one committed transaction gets first = true
 * until the TTL expires. The others get first = false, along with any result saved by once_done().
 *
 * Errors: 22004 or 22023 for an invalid key, or a TTL that is not positive and finite; 25006 in a
 * read-only transaction; 40001 under REPEATABLE READ or SERIALIZABLE if the record was concurrently
 * written; 42501 if the key belongs to other queues' workers (see key_scope.c).
 */
Datum
jobq_once(PG_FUNCTION_ARGS)
{
	DbSlot *db = check_call_allowed("once", CALL_WRITES);
	text *key = get_key_arg(fcinfo);
	int64 ttl = arg_period(fcinfo, 1, "ttl", 30 * USECS_PER_DAY, 1000);
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	Jsonb *result;
	Datum row[2];
	bool nulls[2] = {false};

	privileges_check_any_queue("once", PRIVILEGE_CONSUME);
	result_set_init(fcinfo);
	row[0] = BoolGetDatum(acquire_key(db, key, ttl, &result));
	row[1] = PointerGetDatum(result);
	nulls[1] = result == NULL;
	tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, row, nulls);
	return (Datum) 0;
}

/*
 * once_done(key, result): save a result for later once() calls to return.
 *
 * Errors: 22004 or 22023 for an invalid key; 42704 if the key is missing or expired; JQ004 if the
 * result is too large; 25006, 40001 and 42501 as in once().
 */
Datum
jobq_once_done(PG_FUNCTION_ARGS)
{
	DbSlot *db = check_call_allowed("once_done", CALL_WRITES);
	text *key = get_key_arg(fcinfo);
	Jsonb *result = PG_ARGISNULL(1) ? NULL : PG_GETARG_JSONB_P(1);

	privileges_check_any_queue("once_done", PRIVILEGE_CONSUME);
	if (result)
		json_enforce_limits(result, MAX_RESULT_BYTES, "result", NULL);
	store_result(db, key, result);
	PG_RETURN_VOID();
}
