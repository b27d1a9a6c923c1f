-- Tells the launcher of this database when the transaction commits.
CREATE FUNCTION jobq._register_database()
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_register_database';
COMMENT ON FUNCTION jobq._register_database IS
'Internal. CREATE EXTENSION calls it to tell the launcher of this database.';
REVOKE ALL ON FUNCTION jobq._register_database() FROM PUBLIC;
SELECT jobq._register_database();
