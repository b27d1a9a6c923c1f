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

/* Returns true if a text of this database has a form in UTF-8. Needs a transaction. */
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
		return true; /* no client of this database can read UTF-8 */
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
 * Returns the code point of the first character of a C string, and sets *bytes to its length.
 * Returns 0 if Unicode has no such character. Needs a transaction.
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

/* Appends a text, and writes each byte that is not ASCII as \x and two hex digits. */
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
 * Like pg_mbcliplen(): returns the length of the whole characters that fit into max_bytes. In
 * SQL_ASCII, that function takes each byte for a character, so it would split those of UTF-8.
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

/* The same for pg_mbcharcliplen() and a C string. In SQL_ASCII, the limit is one of bytes. */
int
utf8_clip_chars(const char *string, int max_chars)
{
	int bytes = (int) strlen(string);

	if (GetDatabaseEncoding() == PG_SQL_ASCII)
		return utf8_clip(string, bytes, max_chars);
	return pg_mbcharcliplen(string, bytes, max_chars);
}

/* Raises 22021 for a text that has no form in UTF-8. what is the name of the argument. */
void
utf8_conversion_error(const char *argname)
{
	ereport(ERROR, (errcode(ERRCODE_CHARACTER_NOT_IN_REPERTOIRE),
					errmsg("%s contains a character that cannot be converted from %s to UTF8",
						   argname, GetDatabaseEncodingName()),
					errdetail("Jobs are delivered to workers in UTF-8."),
					errhint("Fix the text's encoding, or use base64 for binary data.")));
}
