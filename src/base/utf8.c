/*-------------------------------------------------------------------------
 *
 * utf8.c
 *		Checks that a text can reach a client that reads UTF-8.
 *
 * A database in SQL_ASCII takes any byte, and some other encodings have characters that Unicode
 * lacks. The server could not send a job with such a text to a worker, and the whole claim would
 * fail, with all other jobs in it. So the call that brings the text fails instead.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/namespace.h"

#include "base/utf8.h"

/* Returns true if a text of this database has a form in UTF-8. Needs a transaction. */
bool
utf8_can_hold(const char *data, int bytes)
{
	int encoding = GetDatabaseEncoding();
	unsigned char converted[1024];
	Oid conversion;

	if (encoding == PG_SQL_ASCII)
		return pg_encoding_verifymbstr(PG_UTF8, data, bytes) == bytes;
	conversion = FindDefaultConversionProc(encoding, PG_UTF8);
	if (!OidIsValid(conversion))
		return true; /* no client of this database can read UTF-8 */
	while (bytes > 0)
	{
		int done =
			pg_do_encoding_conversion_buf(conversion, encoding, PG_UTF8, (unsigned char *) data,
										  bytes, converted, sizeof(converted), true);

		if (done == 0)
			return false;
		data += done;
		bytes -= done;
	}
	return true;
}

/* Raises 22021 for a text that has no form in UTF-8. what is the name of the argument. */
void
utf8_error(const char *what)
{
	ereport(ERROR, (errcode(ERRCODE_CHARACTER_NOT_IN_REPERTOIRE),
					errmsg("%s has a character that cannot be converted from %s to UTF8", what,
						   GetDatabaseEncodingName()),
					errdetail("Workers read their jobs in UTF-8."),
					errhint("Convert the text, or encode binary data, for example with base64.")));
}
