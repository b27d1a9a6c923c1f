/*-------------------------------------------------------------------------
 *
 * spare_memory.c
 *		Lets a process keep some freed memory for its next statement.
 *
 * The malloc of glibc releases memory to the kernel as soon as 128 kB are free at its end. A claim
 * can need a little more than that. The session then asks the kernel for the same pages in each
 * statement, which can take as long as the claim itself.
 *
 * When a process has freed one large block, glibc keeps twice as much from then on (see
 * M_MMAP_THRESHOLD in mallopt(3)). That happens to any session that sorts some thousand rows. A
 * call of mallopt() would turn this adaptation off, and override what the administrator has set.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "base/spare_memory.h"

#define SPARE_BYTES (1024 * 1024)

/* From now on, the process keeps up to SPARE_BYTES. With another malloc, nothing changes. */
void
spare_memory_keep(void)
{
	pfree(palloc(SPARE_BYTES / 2));
}
