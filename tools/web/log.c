/*
 * The log on stderr, with one line for each change and each attempt to sign in.
 */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "web.h"

/* Replaces the control characters of a text, and those in also. */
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
 * Writes a line. arguments can be NULL. The client chooses the role and the arguments, so the role
 * cannot forge a field, and neither can forge a line.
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
