-- Handlers: functions in this database that run the jobs of a queue. The table contains the names
-- of roles and functions, not their oids, so that a dump can be restored before these exist.
CREATE TABLE jobq.handler (
	queue_id    int NOT NULL,
	name        text COLLATE "C" NOT NULL,
	handler     text NOT NULL,
	role        text NOT NULL,
	search_path text NOT NULL,
	concurrency int NOT NULL,
	timeout     interval NOT NULL,
	PRIMARY KEY (queue_id, name)
);
COMMENT ON TABLE jobq.handler IS
'One row per queue and job name that has a handler. The name * stands for all jobs without a handler
of their own name, and for jobs without a name.';
SELECT pg_catalog.pg_extension_config_dump('jobq.handler', '');

-- Not part of a dump, so a restored database runs its handlers when it has been adopted.
CREATE TABLE jobq.handlers_stopped (
	at       timestamptz NOT NULL,
	only_one boolean PRIMARY KEY DEFAULT true CHECK (only_one)
);
COMMENT ON TABLE jobq.handlers_stopped IS
'Has a row while stop_handlers() has stopped the handlers of this database.';

CREATE FUNCTION jobq._handlers_changed()
	RETURNS trigger LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_handlers_changed';
DO $do$
DECLARE
	obj text;
BEGIN
	FOREACH obj IN ARRAY ARRAY['queue', 'handler', 'handlers_stopped', 'origin', 'identity'] LOOP
		EXECUTE pg_catalog.format('CREATE TRIGGER handlers_changed
			AFTER INSERT OR UPDATE OR DELETE OR TRUNCATE ON jobq.%I
			FOR EACH STATEMENT EXECUTE FUNCTION jobq._handlers_changed()', obj);
		EXECUTE pg_catalog.format('ALTER TABLE jobq.%I ENABLE ALWAYS TRIGGER handlers_changed',
			obj);
	END LOOP;
END
$do$;
CREATE TRIGGER settings_changed AFTER INSERT OR UPDATE OR DELETE OR TRUNCATE ON jobq.handler
	FOR EACH STATEMENT EXECUTE FUNCTION jobq._settings_changed();
ALTER TABLE jobq.handler ENABLE ALWAYS TRIGGER settings_changed;

-- A handler can take this type as its argument.
CREATE TYPE jobq.delivery AS (
	job_id       bigint,
	token        bigint,
	name         text,
	payload      jsonb,
	headers      jsonb,
	priority     int,
	attempt      int,
	max_attempts int,
	group_key    text,
	enqueued_at  timestamptz,
	lease_until  timestamptz,
	deadline     timestamptz,
	steps        jsonb
);
COMMENT ON TYPE jobq.delivery IS
'A job as a handler gets it, with the same columns as the result of dequeue().';

CREATE FUNCTION jobq.set_handler(queue text, handler text, name text DEFAULT '*',
	concurrency int DEFAULT 1, timeout interval DEFAULT '30 s')
	RETURNS void LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_set_handler';
CREATE FUNCTION jobq.drop_handler(queue text, name text DEFAULT '*')
	RETURNS boolean LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_drop_handler';
CREATE FUNCTION jobq.stop_handlers(timeout interval DEFAULT '30 s')
	RETURNS int LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_stop_handlers';
CREATE FUNCTION jobq.start_handlers()
	RETURNS boolean LANGUAGE C AS 'MODULE_PATHNAME', 'jobq_start_handlers';

CREATE VIEW jobq.handlers WITH (security_barrier) AS
	SELECT q.name AS queue, h.name, h.handler, h.role, h.concurrency, h.timeout, h.search_path,
		pg_catalog.to_regprocedure(h.handler) IS NOT NULL
			AND EXISTS (SELECT FROM pg_catalog.pg_roles r WHERE r.rolname = h.role) AS usable
	FROM jobq.handler h JOIN jobq.queue q ON q.id = h.queue_id
	WHERE jobq._may_read(q.id);
COMMENT ON VIEW jobq.handlers IS
'Functions that run jobs, by queue and name of the jobs (* stands for all others). They run as role,
with search_path. usable: the function and the role exist.';
