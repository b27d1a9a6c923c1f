/* utf8.h: checks that a text can reach a client that reads UTF-8 */
#ifndef JOBQ_UTF8_H
#define JOBQ_UTF8_H

#include "jobq.h"

#include "mb/pg_wchar.h"

#include "base/compat.h"

/* Returns true if each text of this database has a form in UTF-8, so that no check is needed. */
static inline bool
utf8_is_certain(void)
{
	int encoding = GetDatabaseEncoding();

	return encoding == PG_UTF8 || encoding == PG_LATIN1;
}

extern bool utf8_can_hold(const char *data, int bytes);
JOBQ_NORETURN extern void utf8_error(const char *what);

#endif
