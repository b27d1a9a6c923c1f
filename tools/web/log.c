/* The audit log. Writes one line to stderr for every change and every sign-in attempt. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "web.h"

/* Replace control characters, and any character in extra_chars, with '?'. */
static void
sanitize(char *text, const char *extra_chars)
{
	for (; *text; text++)
	{
		if ((unsigned char) *text < 0x20 || *text == 0x7f || strchr(extra_chars, *text))
			*text = '?';
	}
}

/*
 * Write an audit log line. arguments may be NULL. The role and arguments come from the client, so
 * sanitize them: neither may inject a line, and the role may not inject a field.
 */
void
log_request(const char *role, const char *address, const char *function, int status,
			const char *arguments)
{
	char now[40];
	char name[NAME_SIZE];
	char *copy = arguments ? strdup(arguments) : NULL;
	time_t seconds = time(NULL);
	struct tm tm;

	strftime(now, sizeof(now), "%Y-%m-%dT%H:%M:%SZ", gmtime_r(&seconds, &tm));
	snprintf(name, sizeof(name), "%s", role);
	sanitize(name, " =");
	if (copy)
		sanitize(copy, "");
	fprintf(stderr, "%s role=%s address=%s function=%s status=%d%s%s\n", now, name, address,
			function, status, arguments ? " arguments=" : "", copy ? copy : "");
	free(copy);
}
