/* utf8.h: ensures that stored text can be sent to UTF-8 clients */
#ifndef JOBQ_UTF8_H
#define JOBQ_UTF8_H

#include "lib/stringinfo.h"
#include "mb/pg_wchar.h"

#include "base/compat.h"

/* Fast path: is all text in this database's encoding known to be convertible to UTF-8? */
static inline bool
utf8_always_convertible(void)
{
	int encoding = GetDatabaseEncoding();

	return encoding == PG_UTF8 || encoding == PG_LATIN1;
}

extern bool utf8_is_convertible(const char *data, int bytes);
extern pg_wchar utf8_decode(const char *string, int *bytes);
extern void utf8_append_escaped(StringInfo out, const char *data, int bytes);
extern int utf8_clip(const char *data, int bytes, int max_bytes);
extern int utf8_clip_chars(const char *string, int max_chars);
JOBQ_NORETURN extern void utf8_conversion_error(const char *argname);

#endif
