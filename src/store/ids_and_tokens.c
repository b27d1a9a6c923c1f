/*-------------------------------------------------------------------------
 *
 * ids_and_tokens.c
 *		Allocates job IDs, ticket numbers and fencing tokens. None is ever reused.
 *
 * Numbers come in blocks from sequences, which a rollback does not undo. The block is in shared
 * memory, and sessions take its numbers in order. If two sessions allocate a block at the same
 * time, the lower one is discarded, so numbers only ever grow.
 *
 * A token is (generation << 40) + block * 16384 + n. The block number never starts again. When it
 * outgrows its bits, it continues into those of the generation. The WAL of a block is flushed
 * before its first token is used, whatever synchronous_commit says, so that no token comes again
 * after a crash.
 *
 * The generation is token_base + timeline. So a promotion raises it, and the tokens of a promoted
 * standby are greater than all before, even if the standby lacked the latest blocks. token_base
 * grows when the system identifier changes, because the timeline starts again after pg_upgrade, and
 * when adopt() is called.
 *
 * Ids have no such part. Instead, the sequence of their blocks skips GENERATION_GAP_BLOCKS blocks for each new
 * generation. So the ids of a promoted standby are greater than all before, too. They stay below
 * 2^45 for 8000 promotions. The bits above are the number of the shard (set_shard()).
 *
 * ID blocks are too small to flush individually. The server flushes one in every MAX_UNFLUSHED_BLOCKS,
 * and skips that many at startup in case a crash lost them. An ID must not be reused even if its
 * transaction was lost, because the client may ask whether the job exists.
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
#define GENERATION_GAP_BLOCKS (INT64CONST(1) << 24) /* 2^32 ids: more than a standby can lack */
#define SHARD_SHIFT 37 /* of the number of a block; above them is the shard's */
#define TOKEN_BLOCK_SIZE 16384
#define GENERATION_SHIFT 40

/* The sub-object id of the lock in allocate_block(). */
#define BLOCK_LOCK_SUBID 1

/* The entry of this backend, from id_allocate_for_jobs() to id_clear_inflight(). */
static InflightJobIds *my_inflight_ids = NULL;
static SubTransactionId my_inflight_subid;

/*
 * Returns the last value of a sequence, or 0 if it was never set. The current user must be allowed
 * to read it.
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

/* Sets a sequence. A rollback does not undo this. */
static void
sequence_set(JobqSequence sequence, int64 value)
{
	DirectFunctionCall3(setval3_oid, ObjectIdGetDatum(installation_sequence_oid(sequence)),
						Int64GetDatum(value), BoolGetDatum(true));
}

/*
 * Allocates a block number from a sequence. It follows the last one and at_least, after a gap of
 * skip numbers. Runs with the privileges of the owner, because callers have none on the sequence.
 *
 * This does not call nextval(), because that would change what lastval() returns to the user.
 * Instead, a short lock protects reading and setting.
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

/* Flushes the WAL up to now, by a message record that is written at its end. */
static void
flush_wal(void)
{
	XLogFlush(log_logical_message_compat("jobq", "", 1));
}

/* Writes n ids into an entry, unless it is NULL. */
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
 * Takes up to n numbers in a row from a block, and sets *first to the first of them. Returns how
 * many it has taken, 0 if the block is used up. Unless shown is NULL, they are written into this
 * entry before another session can see that they are taken.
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

/* Installs a new block, unless another session has installed a higher one meanwhile. */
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
 * Saves a new generation, and skips ids for it. A lock makes sure that only one session skips them.
 * A crash in between skips them once more. Runs with the privileges of the owner.
 */
static void
begin_generation(int64 next)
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
 * Returns the current generation, and saves what has changed. The order is base, generation,
 * system: after a crash in between, the next call may raise the base once more, but never sets it
 * back. Two sessions that do this at the same time save the same values. The current user must be
 * the owner of the sequences.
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
		begin_generation(base + timeline);
	if (saved_system != system)
		sequence_set(SEQ_TOKEN_SYSTEM, system);
	return base + timeline;
}

static int64
current_generation(void)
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
 * Returns the generation of this server's tokens. Shared memory has it for all sessions, because
 * adopt() begins a new one.
 */
static int64
get_cached_generation(DbSlot *db)
{
	int64 result = db->token_generation;

	if (result != 0)
		return result;
	result = current_generation();
	SpinLockAcquire(&db->mutex);
	/* adopt() may have begun a new generation meanwhile. */
	db->token_generation = result = Max(db->token_generation, result);
	SpinLockRelease(&db->mutex);
	return result;
}

/* Returns the last value of a sequence, or 0 if it was never set. Any user may call this. */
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
 * Writes to jobq_internal.origin how far ids and tokens have come, unless the gap that adopt()
 * leaves covers their progress since the last time. A logical subscriber gets no sequences, and the
 * other tables of an idle database can be empty.
 *
 * A generation that is due counts, but this does not begin it. That would allocate ids, and
 * set_shard() must come before the first one.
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
 * Returns the block of the highest id in the tables of a copy that was not adopted. Returns -1 if
 * the sequence is already past this block, or if the database is no such copy. The sequence is
 * behind until a restore has set it, or if a tool has copied only the tables.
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

/* Makes sure that a crash undoes at most MAX_UNFLUSHED_BLOCKS blocks of ids up to this one. */
static void
make_block_crash_safe(DbSlot *db, int64 block)
{
	bool safe;

	SpinLockAcquire(&db->mutex);
	safe = block <= db->last_safe_block;
	SpinLockRelease(&db->mutex);
	if (safe)
		return;
	flush_wal();
	SpinLockAcquire(&db->mutex);
	db->last_safe_block = Max(db->last_safe_block, block + MAX_UNFLUSHED_BLOCKS);
	SpinLockRelease(&db->mutex);
}

/*
 * Allocates new blocks of ids, and returns the first id. The caller gets n ids, and all sessions
 * the rest. The last block has ended before the id end; 0: there was none. shown is as for
 * allocate_from_block().
 */
static int64
allocate_from_new_blocks(DbSlot *db, int64 end, int n, InflightJobIds *inflight)
{
	Oid oid = installation_sequence_oid(SEQ_JOB_BLOCK);
	int64 copied_block = end == 0 ? highest_copied_block() : -1;
	int extra_blocks = n / ID_BLOCK_SIZE; /* blocks before the last one */
	int64 block;

	(void) get_cached_generation(db); /* A new one skips ids. */
	/* No higher block may be installed before these ids are shown. */
	LockDatabaseObject(RelationRelationId, oid, BLOCK_LOCK_SUBID, ExclusiveLock);
	/* The gap is for the ids of the rows that the copy has not got yet. */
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
 * Allocates n numbers without a gap, and returns the first. They are greater than all that were
 * allocated before the call. With n = 0, no later call returns a smaller number.
 */
int64
id_allocate_range(DbSlot *db, int n)
{
	return allocate_range(db, n, NULL);
}

/* Allocates n numbers in ascending order, for tickets or groups. */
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
 * Makes sure that no number up to the block of the sequence is taken any more, unless that is the
 * current block. A restore sets the sequence, and another session may be about to install a block.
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
 * Allocates the ids of n new jobs as id_allocate_range() does. Until their rows are inserted, only
 * id_is_inflight() tells them from jobs that are no longer kept. Then call id_clear_inflight().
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

/* Says that the jobs of id_allocate_for_jobs() have been inserted, or never will be. Cannot fail. */
void
id_clear_inflight(void)
{
	if (my_inflight_ids)
		pg_atomic_write_u64(&my_inflight_ids->end_id, 0);
	my_inflight_ids = NULL;
}

/* Called when a subtransaction is rolled back. One within the call does not end it. Cannot fail. */
void
id_at_subxact_abort(SubTransactionId subid)
{
	if (subid == my_inflight_subid)
		id_clear_inflight();
}

/*
 * Returns true if a call is about to insert a job with this id. Ask id_was_allocated() before,
 * because that makes the entry of such a call visible.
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
 * Returns true if the number was allocated before, also by the old primary if this server was
 * promoted. It need not be the id of a job, because tickets and groups take their numbers from the
 * same blocks. An id of another shard is smaller or greater than all that this one has allocated.
 */
bool
id_was_allocated(DbSlot *db, int64 id)
{
	int64 last;
	int64 shard_base_block; /* the block before the first one of this shard */

	(void) get_cached_generation(db); /* A new one skips the ids of the old primary. */
	last = read_sequence_as_owner(SEQ_JOB_BLOCK);
	shard_base_block = last >> SHARD_SHIFT << SHARD_SHIFT;
	/* An unused sequence must stay so, because set_shard() comes before the first block. */
	if (id <= shard_base_block * ID_BLOCK_SIZE || last == shard_base_block)
		return false;
	catch_up_with_sequence(db, last);
	return id < id_allocate_range(db, 0);
}

/*
 * Allocates a token. The caller has already deleted the ticket of the job, so the next worker that
 * takes the job gets a greater token.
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
		/* The new block follows the one just used up, even if the sequence was set back. */
		last = token > 0 ? (token - start) / TOKEN_BLOCK_SIZE - 1 : 0;
		start += allocate_block(SEQ_TOKEN_BLOCK, last, 0) * TOKEN_BLOCK_SIZE;
		flush_wal();
		install_block(db, &db->token_block, start, TOKEN_BLOCK_SIZE);
	}
	return token;
}

/*
 * Starts a new generation of tokens, for adopt(). The change is durable at once, and the rest of
 * the current blocks is discarded.
 *
 * Skips ids, too, because the original may have given out more of them since the copy was made.
 *
 * seen_id and seen_token are the highest numbers in the tables. Logical replication does not copy
 * sequences, so those of a copy can be lower. unseen: how many generations the original can have
 * begun of which the tables show nothing. Needs spi_begin(), for the privileges.
 */
void
token_advance_generation(int64 max_id, int64 max_token, int unseen_generations)
{
	DbSlot *db = installation_db_slot();
	int64 current = current_generation();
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
