/*-------------------------------------------------------------------------
 *
 * pauses.c
 *		Test library that injects random delays before exclusive buffer locks.
 *
 * PostgreSQL often releases and reacquires a buffer lock while updating or locking a tuple. That
 * race window normally lasts nanoseconds, unless the process happens to be preempted. We widen it
 * to milliseconds, so that a one-minute test hits races that a busy server would take months to
 * hit.
 *
 * There is no hook for this, so we overwrite the start of LockBuffer() with a jump. This only works
 * on x86-64, with PostgreSQL 18 or older.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include <sys/mman.h>
#include <unistd.h>

#include "common/pg_prng.h"
#include "fmgr.h"
#include "miscadmin.h"
#include "storage/buf_internals.h"
#include "utils/guc.h"

#if !defined(__x86_64__) || PG_VERSION_NUM >= 190000
#error "pauses need x86-64 and PostgreSQL 18 or older"
#endif

#if PG_VERSION_NUM >= 160000
#define FILE_OF(tag) ((tag).relNumber)
#else
#define FILE_OF(tag) ((tag).rnode.relNode)
#endif

#define LONGEST_PAUSE 6000 /* microseconds */
#define CHANCE_IN_FILE 0.15
#define CHANCE_ELSEWHERE 0.001

PG_MODULE_MAGIC;

void _PG_init(void);

static int file = 0;

static void
lock_buffer_slowly(Buffer buffer, int mode)
{
	BufferDesc *page;

	if (BufferIsLocal(buffer))
		return;
	page = GetBufferDescriptor(buffer - 1);
	if (mode == BUFFER_LOCK_UNLOCK)
	{
		LWLockRelease(BufferDescriptorGetContentLock(page));
		return;
	}
	/* Don't sleep while holding another buffer lock, since that would just block everyone else. */
	if (mode == BUFFER_LOCK_EXCLUSIVE && InterruptHoldoffCount == 0 &&
		pg_prng_double(&pg_global_prng_state) <
			(FILE_OF(page->tag) == (Oid) file ? CHANCE_IN_FILE : CHANCE_ELSEWHERE))
		pg_usleep((long) pg_prng_uint64_range(&pg_global_prng_state, 1, LONGEST_PAUSE));
	LWLockAcquire(BufferDescriptorGetContentLock(page),
				  mode == BUFFER_LOCK_SHARE ? LW_SHARED : LW_EXCLUSIVE);
}

void
_PG_init(void)
{
	uint8 jump[12] = {0x48, 0xb8, [10] = 0xff, 0xe0}; /* mov rax, target; jmp rax */
	uintptr_t target = (uintptr_t) lock_buffer_slowly;
	uintptr_t start = (uintptr_t) LockBuffer;
	uintptr_t offset = start % sysconf(_SC_PAGESIZE);

	DefineCustomIntVariable("pauses.file", "The filenode of the table with the most pauses.", NULL,
							&file, 0, 0, PG_INT32_MAX, PGC_SIGHUP, 0, NULL, NULL, NULL);
	if (mprotect((void *) (start - offset), offset + sizeof(jump),
				 PROT_READ | PROT_WRITE | PROT_EXEC) != 0)
		elog(ERROR, "could not change the code of the server: %m");
	memcpy(jump + 2, &target, sizeof(target));
	memcpy((void *) start, jump, sizeof(jump));
}
