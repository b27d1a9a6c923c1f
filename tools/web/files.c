/*
 * The files of the dashboard and the SQL statements. embed.sh turns them into C strings, so the
 * program is one file and reads none.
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

/* The entity tag is a hash of the content (FNV-1a), so a browser asks for a changed file again. */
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

/* Returns the text of a file that is part of the program. */
const char *
file_text(const char *name)
{
	const EmbeddedFile *file = find_file(name);

	if (!file)
		abort();
	return file->text;
}

/* Returns the file that a browser gets for the path of a URL, or NULL. */
const EmbeddedFile *
file_for_url(const char *path)
{
	const EmbeddedFile *file;

	if (path[0] != '/')
		return NULL;
	file = find_file(path[1] ? path + 1 : "index.html");
	return file && file->type ? file : NULL;
}
