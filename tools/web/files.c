/*
 * Embedded web assets and SQL files. embed.sh converts them to C strings at build time, so the
 * executable is self-contained.
 */
#include <inttypes.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "web.h"

static EmbeddedFile files[] = {
#include "files.inc"
};

#define N_FILES (sizeof(files) / sizeof(files[0]))

/*
 * Set each file's media type and ETag. The ETag is an FNV-1a hash of the contents, so changing a
 * file invalidates the browser's cached copy.
 */
void
files_init(void)
{
	for (size_t i = 0; i < N_FILES; i++)
	{
		uint64_t hash = UINT64_C(14695981039346656037);

		for (const char *p = files[i].text; *p; p++)
			hash = (hash ^ (unsigned char) *p) * UINT64_C(1099511628211);
		snprintf(files[i].etag, sizeof(files[i].etag), "\"%016" PRIx64 "\"", hash);
		files[i].type = media_type(files[i].name);
	}
}

static const EmbeddedFile *
find_file(const char *name)
{
	for (size_t i = 0; i < N_FILES; i++)
	{
		if (strcmp(files[i].name, name) == 0)
			return &files[i];
	}
	return NULL;
}

/* Return the contents of an embedded file, which must exist. */
const char *
file_text(const char *name)
{
	const EmbeddedFile *file = find_file(name);

	if (!file)
		abort();
	return file->text;
}

/* Return the file to serve for a URL path, or NULL if there is none. */
const EmbeddedFile *
file_for_url(const char *path)
{
	const EmbeddedFile *file;

	if (path[0] != '/')
		return NULL;
	file = find_file(path[1] ? path + 1 : "index.html");
	return file && file->type ? file : NULL;
}
