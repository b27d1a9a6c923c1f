/* installation.h: what this session knows about the installation */
#ifndef JOBQ_INSTALLATION_H
#define JOBQ_INSTALLATION_H

#include "datatype/timestamp.h"
#include "storage/lockdefs.h"
#include "utils/relcache.h"

#include "base/compat.h"
#include "shmem/shmem.h"

/* Number of history tables in all rings together. */
#define HISTORY_RING 32

/* The most indexes that jobq has on a table. */
#define MAX_INDEXES 7

typedef enum JobqTable
{
	TABLE_QUEUE,
	TABLE_JOB,
	TABLE_READY,
	TABLE_DELAYED,
	TABLE_LEASE,
	TABLE_FAILURE,
	TABLE_STEP,
	TABLE_DEAD_LETTER,
	TABLE_IDENTITY,
	TABLE_ORIGIN,
	TABLE_JOB_GROUP,
	TABLE_GROUP_BACKLOG,
	TABLE_BLOCKED_GROUP,
	TABLE_GROUP_USE,
	TABLE_GROUP_SETTING,
	TABLE_GROUP_RATE,
	TABLE_COOL_DOWN,
	TABLE_UNIQUE_WINDOW,
	TABLE_QUEUE_ACL,
	TABLE_DEPENDENCY,
	TABLE_UNRESOLVED,
	TABLE_MEMBER,
	TABLE_OUTCOME,
	TABLE_OUTBOX,
	TABLE_ONCE_RECORD,
	TABLE_LOST_JOB,
	TABLE_HISTORY_EXPIRY,
	TABLE_HISTORY, /* first of the tables that are emptied as a whole; see store_history.c */
	TABLE_HISTORY_FAR = TABLE_HISTORY + HISTORY_RING, /* for jobs that are kept longer than that */
	NUM_TABLES
} JobqTable;

typedef enum JobqSequence
{
	SEQ_JOB_BLOCK,
	SEQ_TOKEN_BLOCK,
	SEQ_TOKEN_BASE,
	SEQ_TOKEN_GENERATION,
	SEQ_TOKEN_SYSTEM,
	NUM_SEQUENCES
} JobqSequence;

/* What an SQL function can require from its transaction and its database. */
#define NEEDS_WRITES 0x01    /* the transaction is not read-only, parallel or on a standby */
#define NEEDS_ADOPTED 0x02   /* the database is not a copy, or was adopted */
#define NEEDS_TAKES 0x04     /* jobq.enabled is on, and the isolation level READ COMMITTED */
#define NEEDS_TEST 0x08      /* jobq.test is on */
#define ENDS_SUBSCRIBER 0x10 /* the function may write in a logical subscriber */

typedef enum CallNeeds
{
	CALL_READS = 0,
	CALL_WRITES = NEEDS_WRITES,
	CALL_ADOPTS = NEEDS_WRITES | ENDS_SUBSCRIBER,
	CALL_TESTS = NEEDS_WRITES | NEEDS_TEST,
	CALL_USES_TOKEN = NEEDS_WRITES | NEEDS_ADOPTED,
	CALL_WAITS = NEEDS_ADOPTED | NEEDS_TAKES,
	CALL_TAKES = NEEDS_WRITES | NEEDS_ADOPTED | NEEDS_TAKES
} CallNeeds;

typedef enum InstallationLock
{
	INSTALLATION_LOCKED,
	INSTALLATION_BLOCKED,    /* a session is changing or dropping the extension: try again later */
	INSTALLATION_GONE,       /* the extension was dropped, or dropped and created again */
	INSTALLATION_NOT_ADOPTED /* the database is a copy, so its jobs must not run */
} InstallationLock;

/* Changes when the queues and the identity of the database must be read again. */
extern uint32 installation_changes;

extern void installation_init(void);
extern DbSlot *call_check(const char *function_name, CallNeeds needs);
extern DbSlot *installation_db(void);
extern Oid installation_extension_oid(bool missing_ok);
extern bool installation_exists(Oid ext_oid);
extern bool installation_knows_index(const char *index);
extern Oid installation_table_oid(JobqTable table);
JOBQ_NORETURN extern void installation_dropped(void);
extern Relation installation_open(JobqTable table, LOCKMODE lockmode);
extern Oid installation_index_oid(JobqTable table, int n);
extern Oid installation_sequence_oid(JobqSequence sequence);
extern bool installation_has_row(JobqTable table, int32 queue_id);
extern bool installation_is_adopted(void);
extern bool installation_has_subscription(void);
extern bool installation_is_subscriber(void);
extern bool installation_is_complete(void);
extern bool installation_is_mixed(void);
extern bool installation_is_old(void);
extern InstallationLock installation_lock(Oid ext_oid);
extern bool installation_lock_creation(bool wait);
extern void installation_settings_changed(void);
extern bool installation_has_changed_settings(void);
extern void installation_before_commit(void);
extern void installation_end_xact(bool committed);

#endif
