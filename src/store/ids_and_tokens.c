/*-------------------------------------------------------------------------
 *
 * ids_and_tokens.c
 *		Allocates job IDs, ticket numbers and fencing tokens. None is ever reused.
 *
 * Numbers are allocated in blocks from sequences, which are unaffected by rollbacks. The current
 * block lives in shared memory, and sessions draw from it in order. If two sessions race to
 * allocate a block, the lower block is discarded so that numbers always increase.
 *
 * A token is (generation << 40) + block * 16384 + n. The block number is never reset, and simply
 * overflows into the generation bits. We flush WAL before using a block's first token, regardless
 * of synchronous_commit, so that a crash can't cause a token to be reissued.
 *
 * The generation is token_base + timeline, so it increases on promotion. A promoted standby's
 * tokens therefore exceed all earlier ones, even if it hadn't replayed the latest blocks.
 * token_base is increased by adopt(), and also when the system identifier changes, because
 * pg_upgrade resets the timeline.
 *
 * IDs have no generation field. To give them the same guarantee, the ID sequence skips
 * GENERATION_GAP_BLOCKS blocks for each new generation. That allows about 8000 promotions before
 * IDs reach 2^45. The higher bits hold the shard number (see set_shard()).
 *
 * ID blocks are too small to flush individually. We flush once every MAX_UNFLUSHED_BLOCKS, and skip
 * that many at startup in case a crash lost them. An ID must not be reused even if its transaction
 * was lost, because the client may ask whether the job exists.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "access/xlog.h"
#include "catalog/pg_class.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "utils/fmgrprotos.h"

#include "base/compat.h"
#include "base/debug.h"
#include "base/minmax.h"
#include "cache/installation.h"
#include "cache/spi.h"
#include "store/ids_and_tokens.h"
#include "store/store.h"

#define ID_BLOCK_SIZE 256
#define MAX_UNFLUSHED_BLOCKS 256
#define GENERATION_GAP_BLOCKS (INT64CONST(1) << 24) /* 2^32 IDs, to cover any replication lag */
#define SHARD_SHIFT 37 /* position of the shard number within a block number */
#define TOKEN_BLOCK_SIZE 16384
#define GENERATION_SHIFT 40

/* objsubid of the lock that serializes updates to a sequence. */
#define BLOCK_LOCK_SUBID 1

/*
 * Shared memory entry that advertises the job IDs we have allocated but not yet inserted. Set by
 * id_allocate_for_jobs() and cleared by id_clear_inflight().
 */
static InflightJobIds *my_inflight_ids = NULL;
static SubTransactionId my_inflight_subid;

/*
 * Return a sequence's last value, or 0 if it has never been set. The current user must have
 * permission to read it.
 */
static int64
sequence_value(JobqSequence sequence)
{
	LOCAL_FCINFO(fcinfo, 1);
	Datum result;

	InitFunctionCallInfoData(*fcinfo, NULL, 1, InvalidOid, NULL, NULL);
	fcinfo->args[0].value = ObjectIdGetDatum(installation_sequence_oid(sequence));
	fcinfo->args[0].isnull = false;
	result = pg_sequence_last_value(fcinfo);
	return fcinfo->isnull ? 0 : DatumGetInt64(result);
}

/* Set a sequence's value. This is not undone by a rollback. */
static void
sequence_set(JobqSequence sequence, int64 value)
{
	DirectFunctionCall3(setval3_oid, ObjectIdGetDatum(installation_sequence_oid(sequence)),
						Int64GetDatum(value), BoolGetDatum(true));
}

/*
 * Advance a sequence to Max(last value, at_least) + skip + 1, and return that block number. We
 * switch to the table owner, because callers have no privileges on the sequence.
 *
 * We avoid nextval() because it would change the user's lastval(). Instead, we read and set the
 * sequence under a short-term lock.
 */
static int64
allocate_block(JobqSequence sequence, int64 at_least, int64 skip)
{
	Oid oid = installation_sequence_oid(sequence);
	int64 block;
	Oid user;
	int context;

	GetUserIdAndSecContext(&user, &context);
	SetUserIdAndSecContext(spi_table_owner(), context | SECURITY_LOCAL_USERID_CHANGE);
	LockDatabaseObject(RelationRelationId, oid, BLOCK_LOCK_SUBID, ExclusiveLock);
	block = max_int64(sequence_value(sequence), at_least) + skip + 1;
	sequence_set(sequence, block);
	UnlockDatabaseObject(RelationRelationId, oid, BLOCK_LOCK_SUBID, ExclusiveLock);
	SetUserIdAndSecContext(user, context);
	return block;
}

/* Flush all WAL written so far, by emitting a dummy logical message and flushing up to it. */
static void
flush_wal(void)
{
	XLogFlush(log_logical_message_compat("jobq", "", 1));
}

/* Advertise that we are about to insert jobs with these n IDs. No-op if inflight is NULL. */
static inline void
publish_inflight_ids(InflightJobIds *inflight, int64 first, int n)
{
	if (inflight == NULL)
		return;
	pg_atomic_write_u64(&inflight->first_id, first);
	pg_write_barrier();
	pg_atomic_write_u64(&inflight->end_id, first + n);
}

/*
 * Allocate up to n consecutive numbers from a block, setting *first to the lowest. Returns how many
 * were allocated, which is 0 if the block is exhausted. If inflight isn't NULL, the range is
 * advertised there before any other session can see the allocation.
 */
static int
allocate_from_block(DbSlot *db, SequenceBlock *block, int n, int64 *first, InflightJobIds *inflight)
{
	int nallocated;

	SpinLockAcquire(&db->mutex);
	Assert(block->next <= block->limit);
	nallocated = (int) Min((int64) n, block->limit - block->next);
	*first = block->next;
	block->next += nallocated;
	publish_inflight_ids(inflight, *first, nallocated);
	SpinLockRelease(&db->mutex);
	return nallocated;
}

/* Install a new block, unless another session has concurrently installed a higher one. */
static void
install_block(DbSlot *db, SequenceBlock *block, int64 start, int64 size)
{
	SpinLockAcquire(&db->mutex);
	if (start >= block->limit)
	{
		block->next = start;
		block->limit = start + size;
	}
	SpinLockRelease(&db->mutex);
}

/*
 * Save a new generation number and skip the ID sequence ahead accordingly. The lock ensures that
 * only one session does the skip. If we crash between the two steps, we just skip again. The caller
 * must have switched to the table owner.
 */
static void
begin_token_generation(int64 next)
{
	Oid oid = installation_sequence_oid(SEQ_TOKEN_GENERATION);
	int64 last;

	LockDatabaseObject(RelationRelationId, oid, BLOCK_LOCK_SUBID, ExclusiveLock);
	last = sequence_value(SEQ_TOKEN_GENERATION);
	if (next > Max(last, 1))
		(void) allocate_block(SEQ_JOB_BLOCK, 0, (next - Max(last, 1)) * GENERATION_GAP_BLOCKS);
	if (next > last)
		sequence_set(SEQ_TOKEN_GENERATION, next);
	UnlockDatabaseObject(RelationRelationId, oid, BLOCK_LOCK_SUBID, ExclusiveLock);
}

/*
 * Compute the current generation, and persist any changes. The current user must own the sequences.
 *
 * We save the base, the generation and the system identifier in that order. After a crash partway
 * through, the next call may raise the base again, but will never lower it. Concurrent callers save
 * identical values.
 */
static int64
current_generation_as_owner(void)
{
	int64 base = sequence_value(SEQ_TOKEN_BASE);
	int64 last = sequence_value(SEQ_TOKEN_GENERATION);
	int64 timeline = (int64) GetWALInsertionTimeLine();
	int64 system = (int64) GetSystemIdentifier();
	int64 saved_system = sequence_value(SEQ_TOKEN_SYSTEM);

	Assert(InLocalUserIdChange());

	if (saved_system != system && last > 0 && base + timeline <= last)
	{
		base = Max(last + 1 - timeline, 0);
		sequence_set(SEQ_TOKEN_BASE, base);
	}
	if (base + timeline > last)
		begin_token_generation(base + timeline);
	if (saved_system != system)
		sequence_set(SEQ_TOKEN_SYSTEM, system);
	return base + timeline;
}

static int64
current_token_generation(void)
{
	Oid user;
	int context;
	int64 result;

	GetUserIdAndSecContext(&user, &context);
	SetUserIdAndSecContext(spi_table_owner(), context | SECURITY_LOCAL_USERID_CHANGE);
	result = current_generation_as_owner();
	SetUserIdAndSecContext(user, context);
	return result;
}

/*
 * Return the current token generation. It is cached in shared memory rather than per session,
 * because adopt() can change it.
 */
static int64
get_cached_generation(DbSlot *db)
{
	int64 result = db->token_generation;

	if (result != 0)
		return result;
	result = current_token_generation();
	SpinLockAcquire(&db->mutex);
	/* A concurrent adopt() may have advanced the generation. */
	db->token_generation = result = Max(db->token_generation, result);
	SpinLockRelease(&db->mutex);
	return result;
}

/* Like sequence_value(), but works regardless of the current user's privileges. */
static int64
read_sequence_as_owner(JobqSequence sequence)
{
	Oid user;
	int context;
	int64 value;

	GetUserIdAndSecContext(&user, &context);
	SetUserIdAndSecContext(spi_table_owner(), context | SECURITY_LOCAL_USERID_CHANGE);
	value = sequence_value(sequence);
	SetUserIdAndSecContext(user, context);
	return value;
}

/*
 * Save the ID and token high-water marks in jobq_internal.origin. A logical subscriber needs these
 * because sequences aren't replicated, and an idle database's other tables may be empty. adopt()
 * skips well past the saved values, so we only need to update them occasionally, before our
 * allocations outrun that margin.
 *
 * If a new generation is due, we account for it without starting it. Starting it would allocate
 * IDs, after which set_shard() could no longer be called.
 */
void
id_save_high_water_marks(void)
{
	static SpiStatement write = {
		.sql = "UPDATE jobq_internal.origin SET id_floor = $1, token_floor = $2"
			   " WHERE id_floor < $1 OR token_floor < $2",
		.expected = SPI_OK_UPDATE,
		.nargs = 2,
		.argtypes = {INT8OID, INT8OID}};
	int64 saved = max_int64(read_sequence_as_owner(SEQ_TOKEN_GENERATION), 1);
	int64 system = read_sequence_as_owner(SEQ_TOKEN_SYSTEM);
	int64 generation = max_int64(read_sequence_as_owner(SEQ_TOKEN_BASE) + GetWALInsertionTimeLine(),
								 saved + (system != 0 && system != (int64) GetSystemIdentifier()));
	int64 block =
		read_sequence_as_owner(SEQ_JOB_BLOCK) + (generation - saved) * GENERATION_GAP_BLOCKS;
	Datum values[2];

	block -= block % (GENERATION_GAP_BLOCKS / 2);
	values[0] = Int64GetDatum(block * ID_BLOCK_SIZE);
	values[1] = Int64GetDatum(generation << GENERATION_SHIFT);
	if (generation > 1 || block > 0)
		(void) spi_run_standalone(&write, values, NULL);
}

/*
 * In a copied database that hasn't been adopted, return the block containing the highest ID in the
 * tables. The sequence can lag behind the tables if a restore hasn't set it yet, or if only the
 * tables were copied. Returns -1 if the sequence is already past that block or this isn't such a
 * copy.
 */
static int64
highest_copied_block(void)
{
	int64 highest = 0;

	if (installation_is_adopted())
		return -1;
	highest = max_int64(store_highest_id(TABLE_JOB, INDEX_JOB_PKEY),
						store_highest_id(TABLE_DEAD_LETTER, INDEX_DEAD_LETTER_PKEY));
	highest = max_int64(highest, store_highest_id(TABLE_JOB_GROUP, INDEX_JOB_GROUP_PKEY));
	for (int which = TABLE_HISTORY; which < NUM_TABLES; which++)
		highest = max_int64(highest, store_highest_id(which, INDEX_HISTORY_ID));
	highest /= ID_BLOCK_SIZE;
	return highest < read_sequence_as_owner(SEQ_JOB_BLOCK) ? -1 : highest;
}

/* Flush WAL if necessary, so that a crash can lose at most MAX_UNFLUSHED_BLOCKS ID blocks. */
static void
make_block_crash_safe(DbSlot *db, int64 block)
{
	bool safe;

	SpinLockAcquire(&db->mutex);
	safe = block <= db->last_crash_safe_id_block;
	SpinLockRelease(&db->mutex);
	if (safe)
		return;
	flush_wal();
	SpinLockAcquire(&db->mutex);
	db->last_crash_safe_id_block = Max(db->last_crash_safe_id_block, block + MAX_UNFLUSHED_BLOCKS);
	SpinLockRelease(&db->mutex);
}

/*
 * Allocate n IDs from fresh blocks and return the first. The remainder becomes the new shared
 * block. end is the previous block's exclusive upper bound, or 0 if there was none. See
 * allocate_from_block() for inflight.
 */
static int64
allocate_from_new_blocks(DbSlot *db, int64 end, int n, InflightJobIds *inflight)
{
	Oid oid = installation_sequence_oid(SEQ_JOB_BLOCK);
	int64 copied_block = end == 0 ? highest_copied_block() : -1;
	int extra_blocks = n / ID_BLOCK_SIZE; /* full blocks needed before the final one */
	int64 block;

	/* If a new generation is due (after a promotion, say), this skips the ID sequence ahead. */
	(void) get_cached_generation(db);
	/* Keep others from installing a higher block until our IDs are advertised as in flight. */
	LockDatabaseObject(RelationRelationId, oid, BLOCK_LOCK_SUBID, ExclusiveLock);
	/* In a copied database, leave a gap for the IDs of rows that haven't arrived yet. */
	if (copied_block >= 0)
		block = allocate_block(SEQ_JOB_BLOCK, copied_block, GENERATION_GAP_BLOCKS + extra_blocks);
	else if (end == 0 && read_sequence_as_owner(SEQ_JOB_BLOCK) > 0)
		block = allocate_block(SEQ_JOB_BLOCK, 0, MAX_UNFLUSHED_BLOCKS + extra_blocks);
	else
		block = allocate_block(SEQ_JOB_BLOCK, (end - 1) / ID_BLOCK_SIZE, extra_blocks);
	publish_inflight_ids(inflight, (block - extra_blocks) * ID_BLOCK_SIZE, n);
	UnlockDatabaseObject(RelationRelationId, oid, BLOCK_LOCK_SUBID, ExclusiveLock);
	make_block_crash_safe(db, block);
	install_block(db, &db->id_block, block * ID_BLOCK_SIZE + n % ID_BLOCK_SIZE,
				  ID_BLOCK_SIZE - n % ID_BLOCK_SIZE);
	return (block - extra_blocks) * ID_BLOCK_SIZE;
}

static inline int64
allocate_range(DbSlot *db, int n, InflightJobIds *inflight)
{
	int64 first;
	int nallocated = allocate_from_block(db, &db->id_block, n, &first, inflight);

	return nallocated == n && first != 0
			   ? first
			   : allocate_from_new_blocks(db, first + nallocated, n, inflight);
}

/*
 * Allocate n consecutive numbers, all greater than any allocated before, and return the first. With
 * n = 0, this returns a lower bound on future allocations.
 */
int64
id_allocate_range(DbSlot *db, int n)
{
	return allocate_range(db, n, NULL);
}

/* Allocate n numbers in ascending order, for tickets or groups. */
void
id_allocate_many(DbSlot *db, int64 *ids, int n)
{
	int done = 0;

	while (done < n)
	{
		int64 first;
		int nallocated = allocate_from_block(db, &db->id_block, n - done, &first, NULL);

		CHECK_FOR_INTERRUPTS();
		if (nallocated == 0)
			(void) allocate_from_new_blocks(db, first, 0, NULL);
		for (int i = 0; i < nallocated; i++)
			ids[done++] = first + i;
	}
}

/*
 * Replace the shared block if the sequence has moved past it, so that no lower numbers are handed
 * out from now on. This happens when a restore sets the sequence, or when another session has
 * allocated a block but not yet installed it.
 */
static void
catch_up_with_sequence(DbSlot *db, int64 block)
{
	int64 limit;

	SpinLockAcquire(&db->mutex);
	limit = db->id_block.limit;
	SpinLockRelease(&db->mutex);
	if (limit <= block * ID_BLOCK_SIZE)
		(void) allocate_from_new_blocks(db, limit, 0, NULL);
}

/*
 * Like id_allocate_range(), but also mark the IDs as in flight. Until the job rows exist, that is
 * the only way to distinguish them from jobs that have been purged. Call id_clear_inflight() after
 * inserting the rows.
 */
int64
id_allocate_for_jobs(DbSlot *db, int n)
{
	int64 first;

	if (!installation_is_adopted())
		catch_up_with_sequence(db, read_sequence_as_owner(SEQ_JOB_BLOCK));
	my_inflight_ids = &jobq_inflight_ids[backend_index_compat()];
	my_inflight_ids->db = db;
	my_inflight_subid = GetCurrentSubTransactionId();
	first = allocate_range(db, n, my_inflight_ids);
	DEBUG_POINT("ids-allocated");
	return first;
}

/* Clear our in-flight IDs, once their jobs have been inserted or abandoned. Cannot fail. */
void
id_clear_inflight(void)
{
	if (my_inflight_ids)
		pg_atomic_write_u64(&my_inflight_ids->end_id, 0);
	my_inflight_ids = NULL;
}

/*
 * Clear our in-flight IDs if the aborting subtransaction is the one that allocated them. If it is a
 * more deeply nested one, the jobs may still be inserted. Cannot fail.
 */
void
id_at_subxact_abort(SubTransactionId subid)
{
	if (subid == my_inflight_subid)
		id_clear_inflight();
}

/*
 * Is some backend about to insert a job with this ID? Call id_was_allocated() first, which
 * guarantees that we see that backend's in-flight entry.
 */
bool
id_is_inflight(DbSlot *db, int64 id)
{
	for (int i = 0; i < MaxBackends; i++)
	{
		InflightJobIds *jobs = &jobq_inflight_ids[i];
		int64 end = (int64) pg_atomic_read_u64(&jobs->end_id);

		pg_read_barrier();
		if (id < end && id >= (int64) pg_atomic_read_u64(&jobs->first_id) && jobs->db == db)
			return true;
	}
	return false;
}

/*
 * Has this number ever been allocated, either here or by a former primary? It isn't necessarily a
 * job ID, since tickets and groups draw from the same blocks. IDs from other shards fall outside
 * our allocated range, and so return false.
 */
bool
id_was_allocated(DbSlot *db, int64 id)
{
	int64 last;
	int64 shard_base_block; /* block just before this shard's first */

	(void) get_cached_generation(db); /* after promotion, skip past the old primary's IDs */
	last = read_sequence_as_owner(SEQ_JOB_BLOCK);
	shard_base_block = last >> SHARD_SHIFT << SHARD_SHIFT;
	/* Don't touch an unused sequence, since set_shard() must precede the first allocation. */
	if (id <= shard_base_block * ID_BLOCK_SIZE || last == shard_base_block)
		return false;
	catch_up_with_sequence(db, last);
	return id < id_allocate_range(db, 0);
}

/*
 * Allocate a fencing token. The caller must already have deleted the job's ticket, which guarantees
 * that the next worker to claim the job gets a higher token.
 */
int64
token_allocate(DbSlot *db)
{
	int64 token;

	Assert(TransactionIdIsValid(GetTopTransactionIdIfAny()));

	while (allocate_from_block(db, &db->token_block, 1, &token, NULL) == 0)
	{
		int64 start = get_cached_generation(db) << GENERATION_SHIFT;
		int64 last;

		CHECK_FOR_INTERRUPTS();
		/* Never go back before the block we just exhausted, even if the sequence was reset. */
		last = token > 0 ? (token - start) / TOKEN_BLOCK_SIZE - 1 : 0;
		start += allocate_block(SEQ_TOKEN_BLOCK, last, 0) * TOKEN_BLOCK_SIZE;
		flush_wal();
		install_block(db, &db->token_block, start, TOKEN_BLOCK_SIZE);
	}
	return token;
}

/*
 * Start a new token generation for adopt(), discarding what is left of the current blocks. The
 * change is durable immediately. We also skip ahead in the ID sequence, because the original
 * database may have allocated more IDs since it was copied.
 *
 * max_id and max_token are the highest values found in the tables. They can be ahead of our
 * sequences, which logical replication doesn't copy. unseen_generations is the number of
 * generations that the original may have started without leaving a trace in the tables.
 *
 * The caller must have called spi_begin() to get the owner's privileges.
 */
void
token_advance_generation(int64 max_id, int64 max_token, int unseen_generations)
{
	DbSlot *db = installation_db_slot();
	int64 current = current_token_generation();
	int64 next = Max(current, max_token >> GENERATION_SHIFT) + unseen_generations + 1;

	Assert(InLocalUserIdChange());

	sequence_set(SEQ_TOKEN_BASE, sequence_value(SEQ_TOKEN_BASE) + next - current);
	sequence_set(SEQ_TOKEN_GENERATION, next);
	(void) allocate_block(SEQ_JOB_BLOCK, max_id / ID_BLOCK_SIZE,
						  (unseen_generations + 1) * GENERATION_GAP_BLOCKS);
	flush_wal();
	SpinLockAcquire(&db->mutex);
	db->token_generation = next;
	db->id_block.next = db->id_block.limit = 0;
	db->token_block.next = db->token_block.limit = 0;
	SpinLockRelease(&db->mutex);
}
