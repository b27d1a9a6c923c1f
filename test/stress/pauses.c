/*-------------------------------------------------------------------------
 *
 * pauses.c
 *		A library for tests that lets server processes pause before they change a page.
 *
 * The server often unlocks a page and locks it again in the middle of an update or of a row lock.
 * This takes nanoseconds, unless the kernel stops the process just then. With this library it takes
 * milliseconds, so a test meets within a minute what a busy server meets once in months.
 *
 * The server has no hook for this, so the library overwrites the start of LockBuffer() with a jump.
 * That works on x86-64, up to PostgreSQL 18.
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
	/* A process that has locked another page would only keep the others waiting. */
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
