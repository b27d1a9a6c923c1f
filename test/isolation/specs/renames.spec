# A function rename that waits for a lock does not affect handlers that are set in the meantime.

setup
{
	CREATE ROLE regress_jobq_tenant;
	CREATE SCHEMA own AUTHORIZATION regress_jobq_tenant;
	CREATE FUNCTION own.old(jsonb) RETURNS int RETURN 1;
	ALTER FUNCTION own.old OWNER TO regress_jobq_tenant;
	DO $$ BEGIN PERFORM jobq.create_queue('q'); END $$;
}

session admin
setup        { BEGIN; COMMENT ON FUNCTION own.old IS 'locked'; }
step set     { SELECT jobq.set_handler('q', 'jsonb_pretty'); COMMIT; }
step handler { SELECT handler, usable FROM jobq.handlers; }
step verify  { SELECT * FROM jobq.verify(); }

session tenant
setup        { SET ROLE regress_jobq_tenant; }
step rename  { ALTER FUNCTION own.old RENAME TO new; }

permutation rename set handler verify
