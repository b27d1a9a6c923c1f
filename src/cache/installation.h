/* installation.h: per-session cache of relation OIDs, extension version and database identity */
#ifndef JOBQ_INSTALLATION_H
#define JOBQ_INSTALLATION_H

#include "datatype/timestamp.h"
#include "storage/lockdefs.h"
#include "utils/relcache.h"

#include "base/compat.h"
#include "shmem/shmem.h"

/* Total number of rotating history tables, across all rings (see store_history.c). */
#define NUM_HISTORY_RING_TABLES 32

/* Maximum number of built-in indexes on a jobq table. */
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
	TABLE_JOB_COMMAND,
	TABLE_HANDLER,
	TABLE_HANDLERS_STOPPED,
	TABLE_SCHEDULE,
	TABLE_HISTORY_EXPIRY,
	TABLE_HISTORY, /* first of the history ring tables; see store_history.c */
	TABLE_HISTORY_FAR = TABLE_HISTORY +
		NUM_HISTORY_RING_TABLES, /* for retention too long for the rings */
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

/* Requirements that check_call_allowed() can enforce. */
#define REQUIRE_WRITABLE 0x01    /* not read-only, in parallel mode or on a standby */
#define REQUIRE_ADOPTED 0x02     /* the database is an original or an adopted copy */
#define REQUIRE_CAN_CLAIM 0x04   /* jobq.enabled is on, and isolation is READ COMMITTED */
#define REQUIRE_TEST_MODE 0x08   /* jobq.test is on */
#define ALLOW_ON_SUBSCRIBER 0x10 /* allow writes on a logical replication subscriber */

typedef enum CallRequirements
{
	CALL_READS = 0,
	CALL_WRITES = REQUIRE_WRITABLE,
	CALL_ADOPTS = REQUIRE_WRITABLE | ALLOW_ON_SUBSCRIBER,
	CALL_TEST_ONLY = REQUIRE_WRITABLE | REQUIRE_TEST_MODE,
	CALL_USES_TOKEN = REQUIRE_WRITABLE | REQUIRE_ADOPTED,
	CALL_WAITS = REQUIRE_ADOPTED | REQUIRE_CAN_CLAIM,
	CALL_CLAIMS = REQUIRE_WRITABLE | REQUIRE_ADOPTED | REQUIRE_CAN_CLAIM
} CallRequirements;

typedef enum InstallationLockResult
{
	INSTALLATION_LOCKED,
	INSTALLATION_BLOCKED,    /* the extension is being altered or dropped; retry later */
	INSTALLATION_DROPPED,    /* the extension was dropped, and possibly recreated */
	INSTALLATION_NOT_ADOPTED /* the database is a copy, so its jobs must not run */
} InstallationLockResult;

/* Incremented whenever the cached queues and database identity become stale. */
extern uint32 installation_generation;

extern void installation_init(void);
extern DbSlot *check_call_allowed(const char *function_name, CallRequirements requirements);
extern DbSlot *installation_db_slot(void);
extern Oid installation_extension_oid(bool missing_ok);
extern bool installation_exists(Oid ext_oid);
extern bool installation_is_builtin_index(const char *index);
extern Oid installation_table_oid(JobqTable table);
JOBQ_NORETURN extern void installation_dropped_error(void);
extern Relation installation_open_table(JobqTable table, LOCKMODE lockmode);
extern Oid installation_index_oid(JobqTable table, int n);
extern Oid installation_sequence_oid(JobqSequence sequence);
extern bool installation_table_has_rows(JobqTable table, int32 queue_id);
extern bool installation_is_adopted(void);
extern bool installation_has_subscription(void);
extern bool installation_is_subscriber(void);
extern bool installation_is_complete(void);
extern bool installation_has_multiple_origins(void);
extern const char *installation_sql_version(void);
extern void installation_begin_update(void);
extern InstallationLockResult installation_try_lock(Oid ext_oid);
extern bool installation_lock_creation(bool wait);
extern void installation_invalidate_settings(void);
extern bool installation_has_changed_settings(void);
extern void installation_precommit(void);
extern void installation_at_xact_end(bool committed);

#endif
