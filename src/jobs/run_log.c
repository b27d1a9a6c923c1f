/*-------------------------------------------------------------------------
 *
 * run_log.c
 *		Buffers what an in-database handler or SQL command logs while it runs.
 *
 * A rollback would discard any lines that the run had written to its job's log. So we keep its
 * latest notices and log() calls in memory, and write them in the transaction that records the
 * outcome. A crash loses them.
 *
 * To receive the notices, the process acts as its own client, as a parallel worker does. It
 * therefore sees what psql would, subject to client_min_messages, and the server log is unaffected.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

/* Without these, libpq.h needs no Kerberos or OpenSSL headers. They only affect struct Port. */
#undef ENABLE_GSS
#undef USE_OPENSSL

#include "access/xact.h"
#include "libpq/libpq.h"
#include "libpq/pqcomm.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "tcop/tcopprot.h"
#include "utils/memutils.h"

#include "base/clock.h"
#include "base/utf8.h"
#include "jobs/run_log.h"
#include "jobs/workflows/step.h"
#include "shmem/executor_slots.h"
#include "store/store_log.h"

#define MAX_ENTRIES 200
#define MAX_FIELD_BYTES 2000 /* of a notice's message, detail or hint */
#define MAX_PROGRESS_BYTES (EXECUTOR_PROGRESS_BYTES - 32)

/* One notice, or the lines of one log() call. */
typedef struct RunLogEntry
{
	TimestampTz at;
	Jsonb *lines;
} RunLogEntry;

static int64 my_job_id = 0;
static int64 my_token;
static bool is_progress;
static MemoryContext log_context = NULL;
static MemoryContext notice_context;     /* reset after each notice */
static RunLogEntry entries[MAX_ENTRIES]; /* a ring buffer */
static uint64 nentries = 0;
static int32 nwarnings = 0;
static char *first_warning = NULL;

/*
 * Return a JSON array with one string, or if is_scalar is true, just the string. We can't use
 * JsonbValueToJsonb(), whose stack depth check could raise an error in receive_message().
 */
static Jsonb *
string_to_jsonb(const char *string, int length, bool is_scalar)
{
	Size size = offsetof(Jsonb, root.children) + sizeof(JEntry) + length;
	Jsonb *result = palloc(size);

	SET_VARSIZE(result, size);
	result->root.header = 1 | JB_FARRAY | (is_scalar ? JB_FSCALAR : 0);
	result->root.children[0] = JENTRY_ISSTRING | JENTRY_HAS_OFF | length;
	memcpy(&result->root.children[1], string, length);
	return result;
}

/* Remember the lines of a log() call, if they belong to the job that this process is running. */
void
run_log_add_lines(int64 job_id, const Jsonb *lines)
{
	RunLogEntry *entry = &entries[nentries % MAX_ENTRIES];
	Jsonb *copy;

	if (my_job_id == 0 || job_id != my_job_id)
		return;
	copy = memcpy(MemoryContextAlloc(log_context, VARSIZE(lines)), lines, VARSIZE(lines));
	if (nentries++ >= MAX_ENTRIES)
		pfree(entry->lines);
	*entry = (RunLogEntry) {clock_now(), copy};
}

/* Add a line of text. run_log_begin() must have been called. */
void
run_log_add_line(const char *line)
{
	run_log_add_lines(my_job_id, string_to_jsonb(line, strlen(line), false));
}

/* Append a notice's field, clipped to MAX_FIELD_BYTES, and escaping what isn't valid text. */
static void
append_field(StringInfo line, const char *label, const char *value)
{
	int encoding = GetDatabaseEncoding() == PG_SQL_ASCII ? PG_UTF8 : GetDatabaseEncoding();
	int length = utf8_clip(value, strlen(value), MAX_FIELD_BYTES);
	int valid = pg_encoding_verifymbstr(encoding, value, length);

	appendStringInfoString(line, label);
	appendBinaryStringInfo(line, value, valid);
	utf8_append_escaped(line, value + valid, length - valid);
}

/*
 * Is this VACUUM or ANALYZE saying that it has skipped a system catalog? It always does so when a
 * database's owner processes the whole database, so we log that but don't count it as a warning.
 */
static bool
is_skipped_catalog(const char *function, const char *message)
{
	return strncmp(function, "vacuum_is_", strlen("vacuum_is_")) == 0 && strstr(message, "\"pg_");
}

/*
 * Receive a protocol message. We keep each NoticeResponse, and ignore the rest.
 *
 * This must not raise an error that a role could provoke. PostgreSQL also emits messages in
 * critical sections and just after a commit, where any error is a PANIC. A critical section may not
 * even allocate memory, so its messages only reach the server log.
 */
static int
receive_message(char type, const char *fields, size_t length)
{
	MemoryContext old;
	StringInfoData line;
	bool is_warning = false;

	if (type != 'N' || CritSectionCount > 0)
		return 0;
	old = MemoryContextSwitchTo(notice_context);
	initStringInfo(&line);
	for (const char *field = fields; *field; field += strlen(field) + 1)
	{
		if (*field == PG_DIAG_SEVERITY_NONLOCALIZED)
			is_warning = strcmp(field + 1, "WARNING") == 0;
		else if (*field == PG_DIAG_MESSAGE_PRIMARY)
			append_field(&line, is_warning ? "WARNING: " : "", field + 1);
		else if (*field == PG_DIAG_MESSAGE_DETAIL)
			append_field(&line, "\nDETAIL: ", field + 1);
		else if (*field == PG_DIAG_MESSAGE_HINT)
			append_field(&line, "\nHINT: ", field + 1);
		else if (*field == PG_DIAG_SOURCE_FUNCTION && is_skipped_catalog(field + 1, line.data))
			is_warning = false;
	}
	run_log_add_line(line.data);
	if (is_warning && nwarnings == 0)
		first_warning = MemoryContextStrdup(log_context, line.data + strlen("WARNING: "));
	nwarnings += is_warning && nwarnings < PG_INT32_MAX;
	if (is_progress)
		executor_slot_set_progress(
			my_job_id, my_token,
			(struct varlena *) string_to_jsonb(
				line.data, utf8_clip(line.data, line.len, MAX_PROGRESS_BYTES), true));
	MemoryContextSwitchTo(old);
	MemoryContextReset(notice_context);
	return 0;
}

static void
receive_message_noblock(char type, const char *fields, size_t length)
{
	(void) receive_message(type, fields, length);
}

static void
reset_nothing(void)
{
}

static int
flush_nothing(void)
{
	return 0;
}

static bool
nothing_is_pending(void)
{
	return false;
}

static const PQcommMethods receiver = {.comm_reset = reset_nothing,
									   .flush = flush_nothing,
									   .flush_if_writable = flush_nothing,
									   .is_send_pending = nothing_is_pending,
									   .putmessage = receive_message,
									   .putmessage_noblock = receive_message_noblock};

/*
 * Start collecting a job's notices and log lines. If show_as_progress is true, other sessions see
 * the latest notice as the job's progress. Only a background worker may call this.
 */
void
run_log_begin(int64 job_id, int64 token, bool show_as_progress)
{
	if (log_context == NULL)
	{
		log_context = AllocSetContextCreate(TopMemoryContext, "jobq run log", ALLOCSET_SMALL_SIZES);
		notice_context =
			AllocSetContextCreate(TopMemoryContext, "jobq notice", ALLOCSET_DEFAULT_SIZES);
		PqCommMethods = &receiver;
		FrontendProtocol = PG_PROTOCOL_LATEST;
	}
	my_job_id = job_id;
	my_token = token;
	is_progress = show_as_progress;
	whereToSendOutput = DestRemote;
}

/* Stop collecting notices, but keep what we have. */
void
run_log_stop(void)
{
	whereToSendOutput = DestNone;
}

/* Stop collecting, and discard everything. Call this once the run's outcome has been recorded. */
void
run_log_clear(void)
{
	run_log_stop();
	if (nentries > 0)
		MemoryContextReset(log_context);
	my_job_id = 0;
	nentries = 0;
	nwarnings = 0;
	first_warning = NULL;
}

bool
run_log_is_empty(void)
{
	return nentries == 0;
}

/* Return the number of WARNINGs so far, and set *first to the first one, or to NULL. */
int32
run_log_warnings(const char **first)
{
	*first = first_warning;
	return nwarnings;
}

static bool
write_entry(QueueInfo *queue, const Lease *lease, int position, RunLogEntry entry)
{
	bool written = step_write_log(queue, lease, position, entry.lines, LOG_NO_SEQ, entry.at);

	CommandCounterIncrement();
	return written;
}

/*
 * Append the buffer to the job's log, keeping the original times. The buffer is unchanged, in case
 * the transaction rolls back. Returns false if the job has left the lease.
 */
bool
run_log_write(QueueInfo *queue, const Lease *lease, int position)
{
	uint64 first = nentries > MAX_ENTRIES ? nentries - MAX_ENTRIES : 0;
	bool written = true;

	run_log_stop(); /* a notice of ours must not replace an entry that we are writing */
	if (first > 0)
	{
		char *line = psprintf(UINT64_FORMAT " earlier messages were dropped", first);

		written = write_entry(queue, lease, position,
							  (RunLogEntry) {entries[first % MAX_ENTRIES].at,
											 string_to_jsonb(line, strlen(line), false)});
	}
	for (uint64 i = first; i < nentries && written; i++)
		written = write_entry(queue, lease, position, entries[i % MAX_ENTRIES]);
	return written;
}
