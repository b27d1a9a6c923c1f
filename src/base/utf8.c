/*-------------------------------------------------------------------------
 *
 * utf8.c
 *		Ensures that stored text can be sent to UTF-8 clients.
 *
 * A SQL_ASCII database accepts any byte, and some other encodings have characters that Unicode
 * lacks. One job containing such text would fail an entire claim, including the other jobs in it.
 * The text is therefore rejected on input. Error messages are escaped instead, because a worker
 * must always be able to fail its job.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "catalog/namespace.h"
#include "miscadmin.h"

#include "base/utf8.h"

/* Can this database-encoded text be converted to UTF-8? Must be called in a transaction. */
bool
utf8_is_convertible(const char *data, int bytes)
{
	int encoding = GetDatabaseEncoding();
	unsigned char converted[1024];
	Oid conversion;

	Assert(IsTransactionState());

	if (encoding == PG_SQL_ASCII)
		return pg_encoding_verifymbstr(PG_UTF8, data, bytes) == bytes;
	conversion = FindDefaultConversionProc(encoding, PG_UTF8);
	if (!OidIsValid(conversion))
		return true; /* UTF-8 clients can't use this database anyway */
	while (bytes > 0)
	{
		int nconverted =
			pg_do_encoding_conversion_buf(conversion, encoding, PG_UTF8, (unsigned char *) data,
										  bytes, converted, sizeof(converted), true);

		if (nconverted == 0)
			return false;
		data += nconverted;
		bytes -= nconverted;
		CHECK_FOR_INTERRUPTS();
	}
	return true;
}

/*
 * Return the Unicode code point of a string's first character, or 0 if it has none, and set *bytes
 * to the character's length. Must be called in a transaction.
 */
pg_wchar
utf8_decode(const char *string, int *bytes)
{
	int encoding = GetDatabaseEncoding() == PG_SQL_ASCII ? PG_UTF8 : GetDatabaseEncoding();
	unsigned char converted[MAX_MULTIBYTE_CHAR_LEN * MAX_CONVERSION_GROWTH + 1] = {0};
	Oid conversion;

	Assert(IsTransactionState());

	*bytes = pg_encoding_verifymbchar(encoding, string, strnlen(string, MAX_MULTIBYTE_CHAR_LEN));
	if (*bytes <= 0)
	{
		*bytes = 1;
		return 0;
	}
	if (encoding == PG_UTF8 || !IS_HIGHBIT_SET(*string))
		return utf8_to_unicode((const unsigned char *) string);
	conversion = FindDefaultConversionProc(encoding, PG_UTF8);
	if (OidIsValid(conversion))
		(void) pg_do_encoding_conversion_buf(conversion, encoding, PG_UTF8,
											 (unsigned char *) string, *bytes, converted,
											 sizeof(converted), true);
	return utf8_to_unicode(converted);
}

/* Append text to a buffer, escaping non-ASCII bytes as \xNN. */
void
utf8_append_escaped(StringInfo out, const char *data, int bytes)
{
	for (int i = 0; i < bytes; i++)
		if (IS_HIGHBIT_SET(data[i]))
			appendStringInfo(out, "\\x%02x", (unsigned char) data[i]);
		else
			appendStringInfoChar(out, data[i]);
}

/*
 * Like pg_mbcliplen(), but treat SQL_ASCII text as UTF-8, so that truncating it to max_bytes
 * doesn't split a multibyte character.
 */
int
utf8_clip(const char *data, int bytes, int max_bytes)
{
	int encoding = GetDatabaseEncoding();

	if (bytes <= max_bytes)
		return bytes;
	return pg_encoding_mbcliplen(encoding == PG_SQL_ASCII ? PG_UTF8 : encoding, data, bytes,
								 max_bytes);
}

/* Like utf8_clip(), but limit a C string to max_chars characters (bytes, in SQL_ASCII). */
int
utf8_clip_chars(const char *string, int max_chars)
{
	int bytes = (int) strlen(string);

	if (GetDatabaseEncoding() == PG_SQL_ASCII)
		return utf8_clip(string, bytes, max_chars);
	return pg_mbcharcliplen(string, bytes, max_chars);
}

/* Raise 22021 for an argument that cannot be converted to UTF-8. */
void
utf8_conversion_error(const char *argname)
{
	ereport(ERROR, (errcode(ERRCODE_CHARACTER_NOT_IN_REPERTOIRE),
					errmsg("%s contains a character that cannot be converted from %s to UTF8",
						   argname, GetDatabaseEncodingName()),
					errdetail("Jobs are delivered to workers in UTF-8."),
					errhint("Fix the text's encoding, or use base64 for binary data.")));
}
