-- The update to a new version calls this at its end.
CREATE FUNCTION jobq._grant_new_functions()
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_grant_new_functions';
REVOKE ALL ON FUNCTION jobq._grant_new_functions FROM PUBLIC;
COMMENT ON FUNCTION jobq._grant_new_functions IS
'Internal: gives the functions and views of a new version to the roles that have privileges on queues.';
