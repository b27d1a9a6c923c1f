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
 * Ids have no such part. Instead, the sequence of their blocks skips ID_GAP blocks for each new
 * generation. So the ids of a promoted standby are greater than all before, too. They stay below
 * 2^45 for 8000 promotions. The bits above are the number of the shard (set_shard()).
 *
 * ID blocks are too small to flush individually. The server flushes one in every UNFLUSHED_BLOCKS,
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

#define ID_BLOCK 256
#define UNFLUSHED_BLOCKS 256
#define ID_GAP (INT64CONST(1) << 24) /* 2^32 ids: more than a standby can lack */
#define SHARD_BITS 37                /* of the number of a block; above them is the shard's */
#define TOKEN_BLOCK 16384
#define GENERATION_BITS 40

/* The sub-object id of the lock in allocate_block(). */
#define LOCK_BLOCKS 1

/* The entry of this backend, from id_allocate_jobs() to id_jobs_done(). */
static NewJobs *new_jobs = NULL;
static SubTransactionId new_jobs_subid;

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
	SetUserIdAndSecContext(spi_owner(), context | SECURITY_LOCAL_USERID_CHANGE);
	LockDatabaseObject(RelationRelationId, oid, LOCK_BLOCKS, ExclusiveLock);
	block = max_int64(sequence_value(sequence), at_least) + skip + 1;
	sequence_set(sequence, block);
	UnlockDatabaseObject(RelationRelationId, oid, LOCK_BLOCKS, ExclusiveLock);
	SetUserIdAndSecContext(user, context);
	return block;
}

/* Flushes the WAL up to now, by a message record that is written at its end. */
static void
flush_wal(void)
{
	XLogFlush(log_message_compat("jobq", "", 1));
}

/* Writes n ids into an entry, unless it is NULL. */
static inline void
show_ids(NewJobs *shown, int64 first, int n)
{
	if (shown == NULL)
		return;
	pg_atomic_write_u64(&shown->first, first);
	pg_write_barrier();
	pg_atomic_write_u64(&shown->end, first + n);
}

/*
 * Takes up to n numbers in a row from a block, and sets *first to the first of them. Returns how
 * many it has taken, 0 if the block is used up. Unless shown is NULL, they are written into this
 * entry before another session can see that they are taken.
 */
static int
block_take(DbSlot *db, NumberBlock *block, int n, int64 *first, NewJobs *shown)
{
	int got;

	SpinLockAcquire(&db->mutex);
	Assert(block->next <= block->limit);
	got = (int) Min((int64) n, block->limit - block->next);
	*first = block->next;
	block->next += got;
	show_ids(shown, *first, got);
	SpinLockRelease(&db->mutex);
	return got;
}

/* Installs a new block, unless another session has installed a higher one meanwhile. */
static void
block_install(DbSlot *db, NumberBlock *block, int64 start, int64 size)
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

	LockDatabaseObject(RelationRelationId, oid, LOCK_BLOCKS, ExclusiveLock);
	last = sequence_value(SEQ_TOKEN_GENERATION);
	if (next > Max(last, 1))
		(void) allocate_block(SEQ_JOB_BLOCK, 0, (next - Max(last, 1)) * ID_GAP);
	if (next > last)
		sequence_set(SEQ_TOKEN_GENERATION, next);
	UnlockDatabaseObject(RelationRelationId, oid, LOCK_BLOCKS, ExclusiveLock);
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
	int64 known = sequence_value(SEQ_TOKEN_SYSTEM);

	Assert(InLocalUserIdChange());

	if (known != system && last > 0 && base + timeline <= last)
	{
		base = Max(last + 1 - timeline, 0);
		sequence_set(SEQ_TOKEN_BASE, base);
	}
	if (base + timeline > last)
		begin_generation(base + timeline);
	if (known != system)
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
	SetUserIdAndSecContext(spi_owner(), context | SECURITY_LOCAL_USERID_CHANGE);
	result = current_generation_as_owner();
	SetUserIdAndSecContext(user, context);
	return result;
}

/*
 * Returns the generation of this server's tokens. Shared memory has it for all sessions, because
 * adopt() begins a new one.
 */
static int64
known_generation(DbSlot *db)
{
	int64 result = db->generation;

	if (result != 0)
		return result;
	result = current_generation();
	SpinLockAcquire(&db->mutex);
	/* adopt() may have begun a new generation meanwhile. */
	db->generation = result = Max(db->generation, result);
	SpinLockRelease(&db->mutex);
	return result;
}

/* Returns the last value of a sequence, or 0 if it was never set. Any user may call this. */
static int64
read_sequence(JobqSequence sequence)
{
	Oid user;
	int context;
	int64 value;

	GetUserIdAndSecContext(&user, &context);
	SetUserIdAndSecContext(spi_owner(), context | SECURITY_LOCAL_USERID_CHANGE);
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
numbers_publish(void)
{
	static SpiStatement write = {
		.sql = "UPDATE jobq_internal.origin SET id_floor = $1, token_floor = $2"
			   " WHERE id_floor < $1 OR token_floor < $2",
		.result = SPI_OK_UPDATE,
		.nargs = 2,
		.argtypes = {INT8OID, INT8OID}};
	int64 saved = max_int64(read_sequence(SEQ_TOKEN_GENERATION), 1);
	int64 system = read_sequence(SEQ_TOKEN_SYSTEM);
	int64 generation = max_int64(read_sequence(SEQ_TOKEN_BASE) + GetWALInsertionTimeLine(),
								 saved + (system != 0 && system != (int64) GetSystemIdentifier()));
	int64 block = read_sequence(SEQ_JOB_BLOCK) + (generation - saved) * ID_GAP;
	Datum values[2];

	block -= block % (ID_GAP / 2);
	values[0] = Int64GetDatum(block * ID_BLOCK);
	values[1] = Int64GetDatum(generation << GENERATION_BITS);
	if (generation > 1 || block > 0)
		(void) spi_run_alone(&write, values, NULL);
}

/*
 * Returns the block of the highest id in the tables of a copy that was not adopted. Returns -1 if
 * the sequence is already past this block, or if the database is no such copy. The sequence is
 * behind until a restore has set it, or if a tool has copied only the tables.
 */
static int64
original_block(void)
{
	int64 highest = 0;

	if (installation_is_adopted())
		return -1;
	highest = max_int64(store_highest_id(TABLE_JOB, INDEX_JOB_PKEY),
						store_highest_id(TABLE_DEAD_LETTER, INDEX_DEAD_LETTER_PKEY));
	highest = max_int64(highest, store_highest_id(TABLE_JOB_GROUP, INDEX_JOB_GROUP_PKEY));
	for (int which = TABLE_HISTORY; which < NUM_TABLES; which++)
		highest = max_int64(highest, store_highest_id(which, INDEX_HISTORY_ID));
	highest /= ID_BLOCK;
	return highest < read_sequence(SEQ_JOB_BLOCK) ? -1 : highest;
}

/* Makes sure that a crash undoes at most UNFLUSHED_BLOCKS blocks of ids up to this one. */
static void
make_block_safe(DbSlot *db, int64 block)
{
	bool safe;

	SpinLockAcquire(&db->mutex);
	safe = block <= db->last_safe_block;
	SpinLockRelease(&db->mutex);
	if (safe)
		return;
	flush_wal();
	SpinLockAcquire(&db->mutex);
	db->last_safe_block = Max(db->last_safe_block, block + UNFLUSHED_BLOCKS);
	SpinLockRelease(&db->mutex);
}

/*
 * Allocates new blocks of ids, and returns the first id. The caller gets n ids, and all sessions
 * the rest. The last block has ended before the id end; 0: there was none. shown is as for
 * block_take().
 */
static int64
allocate_ids(DbSlot *db, int64 end, int n, NewJobs *shown)
{
	Oid oid = installation_sequence_oid(SEQ_JOB_BLOCK);
	int64 original = end == 0 ? original_block() : -1;
	int more = n / ID_BLOCK; /* blocks before the last one */
	int64 block;

	(void) known_generation(db); /* A new one skips ids. */
	/* No higher block may be installed before these ids are shown. */
	LockDatabaseObject(RelationRelationId, oid, LOCK_BLOCKS, ExclusiveLock);
	/* The gap is for the ids of the rows that the copy has not got yet. */
	if (original >= 0)
		block = allocate_block(SEQ_JOB_BLOCK, original, ID_GAP + more);
	else if (end == 0 && read_sequence(SEQ_JOB_BLOCK) > 0)
		block = allocate_block(SEQ_JOB_BLOCK, 0, UNFLUSHED_BLOCKS + more);
	else
		block = allocate_block(SEQ_JOB_BLOCK, (end - 1) / ID_BLOCK, more);
	show_ids(shown, (block - more) * ID_BLOCK, n);
	UnlockDatabaseObject(RelationRelationId, oid, LOCK_BLOCKS, ExclusiveLock);
	make_block_safe(db, block);
	block_install(db, &db->ids, block * ID_BLOCK + n % ID_BLOCK, ID_BLOCK - n % ID_BLOCK);
	return (block - more) * ID_BLOCK;
}

static inline int64
allocate_range(DbSlot *db, int n, NewJobs *shown)
{
	int64 first;
	int got = block_take(db, &db->ids, n, &first, shown);

	return got == n && first != 0 ? first : allocate_ids(db, first + got, n, shown);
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
		int got = block_take(db, &db->ids, n - done, &first, NULL);

		CHECK_FOR_INTERRUPTS();
		if (got == 0)
			(void) allocate_ids(db, first, 0, NULL);
		for (int i = 0; i < got; i++)
			ids[done++] = first + i;
	}
}

/*
 * Makes sure that no number up to the block of the sequence is taken any more, unless that is the
 * current block. A restore sets the sequence, and another session may be about to install a block.
 */
static void
follow_sequence(DbSlot *db, int64 block)
{
	int64 limit;

	SpinLockAcquire(&db->mutex);
	limit = db->ids.limit;
	SpinLockRelease(&db->mutex);
	if (limit <= block * ID_BLOCK)
		(void) allocate_ids(db, limit, 0, NULL);
}

/*
 * Allocates the ids of n new jobs as id_allocate_range() does. Until their rows are inserted, only
 * id_is_new_job() tells them from jobs that are no longer kept. Then call id_jobs_done().
 */
int64
id_allocate_jobs(DbSlot *db, int n)
{
	int64 first;

	if (!installation_is_adopted())
		follow_sequence(db, read_sequence(SEQ_JOB_BLOCK));
	new_jobs = &jobq_new_jobs[backend_index_compat()];
	new_jobs->db = db;
	new_jobs_subid = GetCurrentSubTransactionId();
	first = allocate_range(db, n, new_jobs);
	DEBUG_POINT("ids-allocated");
	return first;
}

/* Says that the jobs of id_allocate_jobs() have been inserted, or never will be. Cannot fail. */
void
id_jobs_done(void)
{
	if (new_jobs)
		pg_atomic_write_u64(&new_jobs->end, 0);
	new_jobs = NULL;
}

/* Called when a subtransaction is rolled back. One within the call does not end it. Cannot fail. */
void
id_jobs_aborted(SubTransactionId subid)
{
	if (subid == new_jobs_subid)
		id_jobs_done();
}

/*
 * Returns true if a call is about to insert a job with this id. Ask id_was_allocated() before,
 * because that makes the entry of such a call visible.
 */
bool
id_is_new_job(DbSlot *db, int64 id)
{
	for (int i = 0; i < MaxBackends; i++)
	{
		NewJobs *jobs = &jobq_new_jobs[i];
		int64 end = (int64) pg_atomic_read_u64(&jobs->end);

		pg_read_barrier();
		if (id < end && id >= (int64) pg_atomic_read_u64(&jobs->first) && jobs->db == db)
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
	int64 before_first; /* the block before the first one of this shard */

	(void) known_generation(db); /* A new one skips the ids of the old primary. */
	last = read_sequence(SEQ_JOB_BLOCK);
	before_first = last >> SHARD_BITS << SHARD_BITS;
	/* An unused sequence must stay so, because set_shard() comes before the first block. */
	if (id <= before_first * ID_BLOCK || last == before_first)
		return false;
	follow_sequence(db, last);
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

	while (block_take(db, &db->tokens, 1, &token, NULL) == 0)
	{
		int64 start = known_generation(db) << GENERATION_BITS;
		int64 last;

		CHECK_FOR_INTERRUPTS();
		/* The new block follows the one just used up, even if the sequence was set back. */
		last = token > 0 ? (token - start) / TOKEN_BLOCK - 1 : 0;
		start += allocate_block(SEQ_TOKEN_BLOCK, last, 0) * TOKEN_BLOCK;
		flush_wal();
		block_install(db, &db->tokens, start, TOKEN_BLOCK);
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
token_raise_generation(int64 seen_id, int64 seen_token, int unseen)
{
	DbSlot *db = installation_db();
	int64 current = current_generation();
	int64 next = Max(current, seen_token >> GENERATION_BITS) + unseen + 1;

	Assert(InLocalUserIdChange());

	sequence_set(SEQ_TOKEN_BASE, sequence_value(SEQ_TOKEN_BASE) + next - current);
	sequence_set(SEQ_TOKEN_GENERATION, next);
	(void) allocate_block(SEQ_JOB_BLOCK, seen_id / ID_BLOCK, (unseen + 1) * ID_GAP);
	flush_wal();
	SpinLockAcquire(&db->mutex);
	db->generation = next;
	db->ids.next = db->ids.limit = 0;
	db->tokens.next = db->tokens.limit = 0;
	SpinLockRelease(&db->mutex);
}
